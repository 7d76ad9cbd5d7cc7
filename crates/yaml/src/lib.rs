//! YAML as JSON values, read as Kubernetes reads it, and values as the types of configuration files. Must not know any file format.
//! Deserializing through a value avoids tens of kilobytes of code for each struct.

mod compose;
mod error;
mod events;
#[expect(unsafe_code, reason = "libyaml has a C-style interface")]
mod libyaml;
mod scalar;
mod typed;

use serde::de::DeserializeOwned;
use serde_json::Value;

pub use self::compose::{Document, Source};
pub use self::error::{Error, Problem};
pub use self::scalar::{Dialect, plain};
pub use self::typed::{Fault, exactly, ignoring_case, ignoring_unknown, leniently};

/// All documents of a stream, including empty ones.
pub fn documents(text: &str, dialect: Dialect) -> Result<Vec<Document>, Error> {
    events::load(text, dialect, usize::MAX)
}

/// A configuration file: one document, without duplicate keys.
pub fn value(text: &str) -> Result<Value, Error> {
    single(text, Dialect::Configuration)?.strict()
}

/// A manifest with one object. The last of duplicate keys wins.
pub fn object(text: &str) -> Result<Value, Error> {
    Ok(single(text, Dialect::Object)?.value)
}

/// A request body: its first document, and a message for each duplicate key.
pub fn last_wins(text: &str) -> Result<(Value, Vec<String>), Error> {
    let document = events::load(text, Dialect::Object, 1)?.pop().unwrap_or_default();
    Ok((document.value, document.duplicates.iter().map(|error| format!("line {}: {}", error.line, error.problem)).collect()))
}

pub fn text(value: &Value) -> Result<String, String> {
    let options = serde_saphyr::ser_options! { prefer_block_scalars: !has_leading_tab(value) };
    serde_saphyr::to_string_with_options(value, options).map_err(|error| error.to_string())
}

/// Upstream cannot read a block scalar that starts with a tab.
fn has_leading_tab(value: &Value) -> bool {
    match value {
        Value::String(text) => text.trim_start_matches('\n').starts_with('\t'),
        Value::Array(items) => items.iter().any(has_leading_tab),
        Value::Object(fields) => fields.values().any(has_leading_tab),
        _ => false,
    }
}

/// A file, `leniently`.
pub fn read<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    let value = single(text, Dialect::Typed).and_then(Document::strict).map_err(|error| error.to_string())?;
    leniently(&value).map_err(|fault| fault.to_string())
}

fn single(text: &str, dialect: Dialect) -> Result<Document, Error> {
    let mut documents = documents(text, dialect)?.into_iter().filter(|document| !document.value.is_null());
    let first = documents.next().unwrap_or_default();
    documents.next().map_or(Ok(first), |second| Err(Problem::MultipleDocuments.at(second.line)))
}

#[cfg(test)]
mod tests;
