//! A safe iterator over the events of libyaml, the parser that upstream's go-yaml was ported from.

use std::ffi::CStr;
use std::mem::MaybeUninit;

use libyaml_rs as sys;

use crate::events::{Event, Kind};
use crate::scalar::Scalar;
use crate::{Error, Problem};

pub struct Parser<'a> {
    /// Owned. Not a `Box`, because the parser keeps a pointer to itself.
    raw: *mut sys::yaml_parser_t,
    text: &'a str,
}

impl<'a> Parser<'a> {
    pub fn new(text: &'a str) -> Self {
        let raw = Box::into_raw(Box::<sys::yaml_parser_t>::new_uninit()).cast();
        // SAFETY: `raw` is allocated for a parser and never moves; `text` outlives it.
        unsafe {
            assert!(sys::yaml_parser_initialize(raw).ok, "initialization only allocates");
            sys::yaml_parser_set_encoding(raw, sys::YAML_UTF8_ENCODING);
            sys::yaml_parser_set_input_string(raw, text.as_ptr(), text.len() as u64);
        }
        Self { raw, text }
    }

    fn error(&self) -> Error {
        // SAFETY: the parser is initialized, and its problem is null or a static C string.
        let (parser, problem) = unsafe {
            let parser = &*self.raw;
            (parser, string(parser.problem.cast()).unwrap_or_default())
        };
        let line = parser.problem_mark.line as usize + 1;
        match parser.error {
            sys::YAML_READER_ERROR => {
                Problem::Token(problem).at(1 + self.text.bytes().take(parser.problem_offset as usize).filter(|byte| *byte == b'\n').count())
            }
            sys::YAML_PARSER_ERROR => Problem::Grammar(problem).at(line),
            _ => Problem::Token(problem).at(line),
        }
    }
}

impl Iterator for Parser<'_> {
    type Item = Result<Event, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut raw = MaybeUninit::uninit();
        // SAFETY: a successful call initializes the event, which is copied before it is deleted.
        unsafe {
            if !sys::yaml_parser_parse(self.raw, raw.as_mut_ptr()).ok {
                return Some(Err(self.error()));
            }
            let event = copy(raw.assume_init_ref());
            sys::yaml_event_delete(raw.as_mut_ptr());
            event.map(Ok)
        }
    }
}

impl Drop for Parser<'_> {
    fn drop(&mut self) {
        // SAFETY: `new` allocated and initialized the parser, and nothing uses it afterwards.
        unsafe {
            sys::yaml_parser_delete(self.raw);
            drop(Box::from_raw(self.raw.cast::<MaybeUninit<sys::yaml_parser_t>>()));
        }
    }
}

/// # Safety
/// `event` must come from the parser and not have been deleted.
unsafe fn copy(event: &sys::yaml_event_t) -> Option<Event> {
    // SAFETY: the type selects the member of the union. A scalar's value is never null and has `length` bytes.
    let (kind, anchor) = unsafe {
        match event.type_ {
            sys::YAML_NO_EVENT | sys::YAML_STREAM_END_EVENT => return None,
            sys::YAML_DOCUMENT_START_EVENT => (Kind::Document, None),
            sys::YAML_ALIAS_EVENT => (Kind::Alias(string(event.data.alias.anchor).unwrap_or_default()), None),
            sys::YAML_SEQUENCE_START_EVENT => (Kind::Sequence, string(event.data.sequence_start.anchor)),
            sys::YAML_MAPPING_START_EVENT => (Kind::Mapping, string(event.data.mapping_start.anchor)),
            sys::YAML_SEQUENCE_END_EVENT | sys::YAML_MAPPING_END_EVENT => (Kind::End, None),
            sys::YAML_SCALAR_EVENT => {
                let data = &event.data.scalar;
                let text = String::from_utf8_lossy(std::slice::from_raw_parts(data.value, data.length as usize)).into_owned();
                let is_plain = data.style == sys::YAML_PLAIN_SCALAR_STYLE;
                let has_escapes = data.style == sys::YAML_DOUBLE_QUOTED_SCALAR_STYLE;
                (Kind::Scalar(Scalar { text, tag: string(data.tag), is_plain, has_escapes }), string(data.anchor))
            }
            _ => (Kind::Other, None),
        }
    };
    let span = Some(event.start_mark.index as usize..event.end_mark.index as usize);
    Some(Event { kind, anchor, line: event.start_mark.line as usize + 1, span })
}

/// # Safety
/// `pointer` must be null or point to a C string.
unsafe fn string(pointer: *const u8) -> Option<String> {
    // SAFETY: guaranteed by the caller.
    (!pointer.is_null()).then(|| unsafe { CStr::from_ptr(pointer.cast()) }.to_string_lossy().into_owned())
}
