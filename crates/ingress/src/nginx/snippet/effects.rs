//! What snippets contribute after the rewrite phases: address rules and header changes, inherited as in nginx.

use std::net::IpAddr;

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::run::expand;
use super::{Block, Edit, Stage};
use crate::exchange::Exchange;
use crate::headers;
use crate::response::Reply;
use crate::upstream::Failure;

/// The statuses to which `add_header` applies without `always`.
const SUCCESSFUL: [u16; 10] = [200, 201, 204, 206, 301, 302, 303, 304, 307, 308];

#[derive(Default)]
pub struct Effects<'a> {
    pub response: Option<Box<Reply>>,
    /// The path and query from `rewrite ... break`.
    pub target: Option<String>,
    /// The server, the location and an `if`.
    pub(super) levels: Vec<Vec<&'a Block>>,
}

impl Effects<'_> {
    /// A level inherits a kind of directive only if it has none of its own.
    fn innermost(&self, has: impl Fn(&Block) -> bool) -> &[&Block] {
        self.levels.iter().rev().find(|level| level.iter().any(|block| has(block))).map_or(&[], Vec::as_slice)
    }

    /// `None` if no `allow` or `deny` matches. Among the snippets of one level, a denial wins.
    pub fn allows(&self, client: IpAddr) -> Option<bool> {
        let verdict = |block: &&Block| block.access.iter().find(|rule| rule.1.is_none_or(|cidr| cidr.contains(&client))).map(|rule| rule.0);
        self.innermost(|block| !block.access.is_empty()).iter().filter_map(verdict).min()
    }

    /// Counts only beside the address rules that it is meant for.
    pub fn satisfy_any(&self) -> bool {
        self.innermost(|block| !block.access.is_empty()).iter().any(|block| block.satisfy_any)
    }

    pub fn set_auth_variables(&self, request: &mut Exchange<'_>) {
        let Some(variables) = &mut request.variables else { return };
        for (name, header) in self.levels.iter().flatten().flat_map(|block| &block.auth_variables) {
            let value = variables.auth_response.as_ref().map(|response| headers::joined(&response.headers, header.as_str()));
            variables.values.insert(name.clone(), value.unwrap_or_default());
        }
    }

    fn edits(&self, stage: Stage) -> impl Iterator<Item = &Edit> {
        self.levels.iter().flatten().flat_map(|block| &block.headers).filter(move |(own, _)| *own == stage).map(|(_, edit)| edit)
    }

    pub fn edit_request(&self, stage: Stage, request: &mut Exchange<'_>) -> Result<(), Failure> {
        for edit in self.edits(stage) {
            let value = edit.value(request)?;
            edit.replace(&mut request.head.headers, &value);
            if let (Stage::Input, Some(variables)) = (stage, &mut request.variables) {
                edit.replace(&mut variables.headers, &value);
            }
        }
        Ok(())
    }

    pub fn edit_response(&self, stage: Stage, request: &mut Exchange<'_>, response: &mut Reply) -> Result<(), Failure> {
        for edit in self.edits(stage) {
            edit.replace(response.headers_mut(), &edit.value(request)?);
        }
        let adding = self.innermost(|block| block.headers.iter().any(|(own, edit)| *own == stage && matches!(edit, Edit::Add { .. })));
        for (_, edit) in adding.iter().flat_map(|block| &block.headers) {
            let Edit::Add { name, value, always } = edit else { continue };
            let applies = *always || SUCCESSFUL.contains(&response.status().as_u16());
            match HeaderValue::try_from(expand(value, request)?).ok().filter(|value| applies && !value.is_empty()) {
                Some(value) if name == CONTENT_TYPE => _ = response.headers_mut().insert(name, value),
                Some(value) => _ = response.headers_mut().append(name, value),
                None => {}
            }
        }
        Ok(())
    }
}

impl Edit {
    fn value(&self, request: &mut Exchange<'_>) -> Result<String, Failure> {
        if let Self::Set(_, value) = self { expand(value, request) } else { Ok(String::new()) }
    }

    fn replace(&self, map: &mut HeaderMap, value: &str) {
        match self {
            Self::Set(name, _) => headers::set(map, name, value),
            Self::Add { .. } => {}
            Self::Remove(pattern) => {
                let matches = |name: &str| pattern.strip_suffix('*').map_or(name == pattern, |prefix| name.starts_with(prefix));
                let names: Vec<HeaderName> =
                    map.keys().filter(|name| matches(name.as_str()) && !headers::is_framing(name)).cloned().collect();
                names.iter().for_each(|name| drop(map.remove(name)));
            }
        }
    }
}
