//! The accepted grammar: libyaml's, two extensions that go-yaml adds to it, and as a last resort YAML 1.2.

use std::ops::Range;

use serde_saphyr::granit_parser as granit;

use crate::compose::compose;
use crate::libyaml::Parser;
use crate::scalar::Scalar;
use crate::{Dialect, Document, Error, Problem};

pub struct Event {
    pub kind: Kind,
    pub anchor: Option<String>,
    pub line: usize,
    pub span: Option<Range<usize>>,
}

pub enum Kind {
    Document,
    Scalar(Scalar),
    Alias(String),
    Sequence,
    Mapping,
    End,
    Other,
}

/// Unicode noncharacters, which are reserved for a program's internal use.
const COLON: char = '\u{fdd0}';
const BACKSLASH: char = '\u{fdd1}';

/// Reads up to `limit` documents.
pub fn load(text: &str, dialect: Dialect, limit: usize) -> Result<Vec<Document>, Error> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut result = compose(&mut Parser::new(text), dialect, limit);
    if result.as_ref().is_err_and(Error::is_syntax)
        && let Some(masked) = mask(text)
    {
        result = compose(&mut Parser::new(&masked).map(|event| event.map(unmask)), dialect, limit);
    }
    // Earlier releases read YAML 1.2, so existing files may use what only it allows, such as `[::1]`.
    result.or_else(|error| if error.is_syntax() { compose(&mut yaml_1_2(text), dialect, limit).or(Err(error)) } else { Err(error) })
}

/// Hides from libyaml what only go-yaml accepts: the escape `\'`, and a colon at the end of a plain scalar in a flow collection.
fn mask(text: &str) -> Option<String> {
    let (mut masked, mut characters) = (String::with_capacity(text.len()), text.chars().peekable());
    while let Some(character) = characters.next() {
        match (character, characters.peek()) {
            (COLON | BACKSLASH, _) => return None,
            ('\\', Some('\\')) => masked.extend(characters.next().into_iter().chain(['\\'])),
            ('\\', Some('\'')) => masked.push(BACKSLASH),
            (':', Some(',' | ']' | '}')) if !masked.trim_end().ends_with(['"', '\'']) => masked.push(COLON),
            _ => masked.push(character),
        }
    }
    (masked != text).then_some(masked)
}

fn unmask(mut event: Event) -> Event {
    if let Kind::Scalar(scalar) = &mut event.kind {
        scalar.text = scalar.text.replace(COLON, ":").replace(BACKSLASH, if scalar.has_escapes { "" } else { "\\" });
    }
    Event { span: None, ..event }
}

fn yaml_1_2(text: &str) -> impl Iterator<Item = Result<Event, Error>> {
    let mut options = granit::Options::default();
    options.set_emit_comments(false);
    granit::Parser::new_from_str_with_options(text, options).map(|result| {
        let (event, span) = result.map_err(|error| Problem::Token(error.to_string()).at(0))?;
        let anchor = event.anchor_id().map(|id| id.to_string());
        let kind = match event {
            granit::Event::DocumentStart(..) => Kind::Document,
            granit::Event::Alias(id) => Kind::Alias(id.to_string()),
            granit::Event::SequenceStart(..) => Kind::Sequence,
            granit::Event::MappingStart(..) => Kind::Mapping,
            granit::Event::SequenceEnd | granit::Event::MappingEnd => Kind::End,
            granit::Event::Scalar(text, style, _, tag) => Kind::Scalar(Scalar {
                text: text.into_owned(),
                tag: tag.map(|tag| tag.to_string()),
                is_plain: style == granit::ScalarStyle::Plain,
                has_escapes: style == granit::ScalarStyle::DoubleQuoted,
            }),
            _ => Kind::Other,
        };
        Ok(Event { kind, anchor, line: span.start.line(), span: None })
    })
}
