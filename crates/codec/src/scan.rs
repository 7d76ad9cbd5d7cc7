//! Walks through JSON text without making values of it. `None` says that the text is not what was asked for, but not why: that is serde's to say.

use std::borrow::Cow;

use serde::de::IgnoredAny;
use serde_json::Value;

/// As deep as serde_json reads.
const MAX_DEPTH: u8 = 127;

/// A place in a text, before a value or behind one. Whatever it passes is well-formed, unless it is told to jump.
#[derive(Clone)]
pub struct Cursor<'j> {
    text: &'j str,
    at: usize,
    depth: u8,
}

impl<'j> Cursor<'j> {
    pub fn new(text: &'j str) -> Self {
        Self { text, at: 0, depth: 0 }
    }

    pub fn of(json: &'j [u8]) -> Option<Self> {
        std::str::from_utf8(json).ok().map(Self::new)
    }

    /// How many bytes lie behind.
    pub fn place(&self) -> usize {
        self.at
    }

    /// The first byte of what comes next.
    #[inline]
    pub fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.text.as_bytes().get(self.at)? {
                b' ' | b'\n' | b'\r' | b'\t' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    #[inline]
    fn eat(&mut self, byte: u8) -> bool {
        if self.text.as_bytes().get(self.at) == Some(&byte) {
            self.at += 1;
            return true;
        }
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    #[inline(always)]
    fn word<const N: usize>(&mut self, word: &[u8; N]) -> bool {
        let is_next = self.text.as_bytes()[self.at..].first_chunk() == Some(word);
        self.at += if is_next { N } else { 0 };
        is_next
    }

    /// Passes a null, if that is next.
    #[inline]
    pub fn null(&mut self) -> bool {
        self.peek() == Some(b'n') && self.word(b"null")
    }

    /// Nothing may follow.
    pub fn end(&mut self) -> Option<()> {
        self.peek().is_none().then_some(())
    }

    #[inline]
    pub fn text(&mut self) -> Option<Cow<'j, str>> {
        self.eat(b'"').then_some(())?;
        let (start, end) = (self.at, plain_until(self.text.as_bytes(), self.at));
        if self.text.as_bytes().get(end) == Some(&b'"') {
            self.at = end + 1;
            return Some(Cow::Borrowed(&self.text[start..end]));
        }
        self.escaped_text(start - 1).map(Cow::Owned)
    }

    fn escaped_text(&mut self, quote: usize) -> Option<String> {
        self.rest_of_text()?;
        serde_json::from_str(&self.text[quote..self.at]).ok()
    }

    #[inline(always)]
    fn rest_of_text(&mut self) -> Option<()> {
        let bytes = self.text.as_bytes();
        loop {
            self.at = plain_until(bytes, self.at);
            match bytes.get(self.at..)? {
                [b'"', ..] => break,
                [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => self.at += 2,
                [b'\\', b'u', digits @ ..] if digits.get(..4)?.iter().all(u8::is_ascii_hexdigit) => self.at += 6,
                _ => return None,
            }
        }
        self.at += 1;
        Some(())
    }

    /// `each` passes the value behind each name of an object.
    #[inline]
    pub fn fields(&mut self, mut each: impl FnMut(&mut Self, Cow<'j, str>) -> Option<()>) -> Option<()> {
        self.between(b'{', b'}', |from| {
            let name = from.text()?;
            from.eat(b':').then_some(())?;
            each(from, name)
        })
    }

    /// `each` passes one item of a list.
    #[inline]
    pub fn items(&mut self, each: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.between(b'[', b']', each)
    }

    #[inline]
    fn between(&mut self, open: u8, close: u8, mut each: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        (self.depth < MAX_DEPTH && self.eat(open)).then_some(())?;
        if self.eat(close) {
            return Some(());
        }
        self.depth += 1;
        loop {
            each(self)?;
            if !self.eat(b',') {
                self.depth -= 1;
                return self.eat(close).then_some(());
            }
        }
    }

    /// Passes a value, and gives its text. One that is too deep to be read is refused.
    #[inline]
    pub fn literal(&mut self) -> Option<&'j str> {
        self.peek()?;
        let start = self.at;
        self.pass()?;
        Some(&self.text[start..self.at])
    }

    /// Passes a value that nobody will read, however deep it is.
    #[inline]
    pub fn skip(&mut self) -> Option<()> {
        let (at, depth) = (self.at, self.depth);
        self.pass().or_else(|| self.skip_deep(at, depth))
    }

    /// Passes a value that a server has checked before, and gives its text. Within an object or a list it only counts brackets, several times as fast.
    pub fn jump(&mut self) -> Option<&'j str> {
        let (first, start) = (self.peek()?, self.at);
        match first {
            b'{' | b'[' => self.at += crate::brackets::length(&self.text.as_bytes()[start..])?,
            b'"' => {
                self.at += 1;
                self.rest_of_text()?;
            }
            _ => self.at = self.clone().after_word()?,
        }
        Some(&self.text[start..self.at])
    }

    #[cold]
    fn skip_deep(&mut self, at: usize, depth: u8) -> Option<()> {
        let mut values = serde_json::Deserializer::from_str(&self.text[at..]).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        (self.at, self.depth) = (at + values.byte_offset(), depth);
        Some(())
    }

    /// One loop for all levels: most of the time in reading an object goes into what is passed over.
    fn pass(&mut self) -> Option<()> {
        // A bit for each open level, the innermost last: 1 for an object. Above them is one more that is set.
        let (mut open, deepest) = (1_u128, 1_u128 << (MAX_DEPTH - self.depth));
        let mut from = self.clone();
        loop {
            let mut is_first = false;
            match from.peek()? {
                b'"' => {
                    from.at += 1;
                    from.rest_of_text()?;
                }
                first @ (b'{' | b'[') => {
                    (open < deepest).then_some(())?;
                    from.at += 1;
                    // Each closing bracket is two after its opening one.
                    is_first = !from.eat(first + 2);
                    if is_first {
                        open = open << 1 | u128::from(first == b'{');
                    }
                }
                _ => from.at = from.clone().after_word()?,
            }
            loop {
                if open == 1 {
                    self.at = from.at;
                    return Some(());
                }
                if is_first || from.eat(b',') {
                    break;
                }
                from.eat(if open & 1 == 1 { b'}' } else { b']' }).then_some(())?;
                open >>= 1;
            }
            if open & 1 == 1 {
                from.eat(b'"').then_some(())?;
                from.rest_of_text()?;
                from.eat(b':').then_some(())?;
            }
        }
    }

    fn after_word(mut self) -> Option<usize> {
        if !(self.word(b"true") || self.word(b"false") || self.word(b"null")) {
            self.pass_number()?;
        }
        Some(self.at)
    }

    fn pass_number(&mut self) -> Option<()> {
        self.word(b"-");
        if !self.word(b"0") {
            self.digits()?;
        }
        if self.word(b".") {
            self.digits()?;
        }
        if self.word(b"e") || self.word(b"E") {
            _ = self.word(b"+") || self.word(b"-");
            self.digits()?;
        }
        Some(())
    }

    fn digits(&mut self) -> Option<()> {
        let count = self.text.as_bytes()[self.at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        (count > 0).then_some(())
    }

    /// Any value in which no object has a name twice.
    pub fn value(&mut self) -> Option<Value> {
        match self.peek()? {
            b'"' => Some(self.text()?.into()),
            b'{' => {
                let mut fields = serde_json::Map::new();
                self.fields(|from, name| fields.insert(name.into_owned(), from.value()?).is_none().then_some(()))?;
                Some(fields.into())
            }
            b'[' => {
                let mut items = Vec::new();
                self.items(|from| from.value().map(|item| items.push(item)))?;
                Some(items.into())
            }
            _ => serde_json::from_str(self.literal()?).ok(),
        }
    }
}

/// Where the first byte from `at` on is that a JSON text cannot have as it is, or the end. Eight bytes are looked at together.
#[inline]
pub(crate) fn plain_until(bytes: &[u8], mut at: usize) -> usize {
    const EACH: u64 = u64::MAX / 255;
    while let Some(word) = bytes.get(at..).and_then(<[u8]>::first_chunk::<8>).copied().map(u64::from_le_bytes) {
        // A byte that is smaller than what is taken from it gets its high bit; one that had it before is no ASCII.
        let is = |byte: u8| (word ^ (EACH * u64::from(byte))).wrapping_sub(EACH);
        let found = (word.wrapping_sub(EACH * 0x20) | is(b'"') | is(b'\\')) & !word & (EACH << 7);
        if found != 0 {
            return at + found.trailing_zeros() as usize / 8;
        }
        at += 8;
    }
    while bytes.get(at).is_some_and(|byte| !matches!(byte, b'"' | b'\\' | ..0x20)) {
        at += 1;
    }
    at
}
