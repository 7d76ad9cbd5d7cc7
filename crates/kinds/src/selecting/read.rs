//! Reads the fields that field selectors may name out of an object's JSON, without making the object: each write and each start of the server does it.

use codec::{Cursor, places};

/// A field of a kind: what it is called, and where it is.
#[derive(Clone, Copy, Debug)]
pub struct Selectable {
    pub name: &'static str,
    /// Dots between names of fields. All are texts, numbers or booleans.
    pub path: &'static str,
    /// Read where there is nothing at `path`.
    pub or_path: &'static str,
    /// The value of an object that has neither.
    pub empty: &'static str,
}

impl Selectable {
    /// One that is called as it is reached.
    pub const fn text(name: &'static str) -> Self {
        Self { name, path: name, or_path: "", empty: "" }
    }

    pub const fn or_else(self, empty: &'static str) -> Self {
        Self { empty, ..self }
    }
}

/// The fields' values, in their order. None: the text is no object. There are 32 fields at most.
pub fn read(json: &[u8], fields: &[Selectable]) -> Option<Vec<String>> {
    let paths: Vec<&str> = fields.iter().map(|field| field.path).chain(fields.iter().map(|field| field.or_path)).collect();
    let wanted = paths.iter().enumerate().map(|(at, path)| u64::from(!path.is_empty()) << at).sum();
    let (mut found, mut from) = (vec![String::new(); paths.len()], Cursor::of(json)?);
    object(&mut from, &paths, wanted, 0, &mut found)?;
    from.end()?;
    for (at, field) in fields.iter().enumerate() {
        if found[at].is_empty() {
            found.swap(at, fields.len() + at);
        }
        if found[at].is_empty() {
            found[at].push_str(field.empty);
        }
    }
    found.truncate(fields.len());
    Some(found)
}

/// `wanted`: a bit for each of the paths that lead through this object; `walked` of their bytes lie behind.
fn object(from: &mut Cursor<'_>, paths: &[&str], wanted: u64, walked: usize, found: &mut [String]) -> Option<()> {
    if from.null() {
        return Some(());
    }
    from.fields(|from, name| {
        let (end, mut below, mut here) = (walked + name.len(), 0, 0);
        for at in places(wanted) {
            let path = paths[at].as_bytes();
            let bits = match path.get(end) {
                Some(b'.') => &mut below,
                None if path.len() == end => &mut here,
                _ => continue,
            };
            *bits |= u64::from(path[walked..end] == *name.as_bytes() && !name.contains('.')) << at;
        }
        match from.peek()? {
            _ if below != 0 => object(from, paths, below, end + 1, found),
            b'{' | b'[' | b'n' => from.skip(),
            _ if here == 0 => from.skip(),
            first => {
                let text = if first == b'"' { from.text()? } else { from.literal()?.into() };
                places(here).for_each(|at| text.as_ref().clone_into(&mut found[at]));
                Some(())
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIELDS: &[Selectable] = &[
        Selectable::text("spec.nodeName"),
        Selectable::text("spec.hostNetwork").or_else("false"),
        Selectable { path: "source.component", or_path: "reporting", ..Selectable::text("source") },
    ];

    fn check(json: &str, expected: [&str; 3]) {
        assert_eq!(read(json.as_bytes(), FIELDS).unwrap(), expected, "{json}");
    }

    #[test]
    fn values_are_found_where_they_are() {
        check("{}", ["", "false", ""]);
        check(r#"{"spec":{"x":[{"nodeName":"no"}],"nodeName":"a\"b","hostNetwork":true}}"#, ["a\"b", "true", ""]);
        check(r#"{"source":{"component":"c"},"reporting":"r"}"#, ["", "false", "c"]);
        check(r#"{"spec":null,"source":{},"reporting":"r","spec.nodeName":"no"}"#, ["", "false", "r"]);
        check(r#"{"spec":{"nodeName":{"a":1},"hostNetwork":null,"nodeNames":"no"}}"#, ["", "false", ""]);
        assert!(read(b"[1]", FIELDS).is_none() && read(b"{\"spec\":", FIELDS).is_none());
    }
}
