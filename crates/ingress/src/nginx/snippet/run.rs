//! nginx's rewrite phases for one request: the server's steps, the choice of a location, and that location's steps.

use std::sync::Arc;

use hashbrown::HashMap;
use http::header::CONTENT_TYPE;
use http::response::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use http_body_util::{Either, Full};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::{Block, Condition, Effects, Flag, Rewrite, Selector, Snippet, Step, Test};
use crate::exchange::Exchange;
use crate::nginx::real_ip::UNKNOWN;
use crate::nginx::template::Template;
use crate::nginx::{Location, Pattern};
use crate::response::{Reply, empty, plain, redirect};
use crate::routes::Question;
use crate::upstream::Failure;
use crate::{headers, paths};

/// As in nginx.
const MAX_REWRITES: usize = 10;
/// Per request. `set` can double a value with each directive.
const MAX_EXPANDED_BYTES: usize = 256 << 10;
const NOT_IN_URL: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');
const NOT_IN_PATH: &AsciiSet = &NOT_IN_URL.add(b'%').add(b'?').add(b'#').add(b'\\');

/// What the variables of snippets refer to.
pub struct Variables {
    /// Before any rewrite.
    pub uri: Uri,
    /// As the client sent them.
    pub headers: HeaderMap,
    pub values: HashMap<String, String>,
    pub auth_response: Option<Arc<Parts>>,
    expanded_bytes: usize,
}

impl Variables {
    pub fn new(head: &http::request::Parts) -> Self {
        Self { uri: head.uri.clone(), headers: head.headers.clone(), values: HashMap::new(), auth_response: None, expanded_bytes: 0 }
    }
}

pub(super) fn expand(template: &Template, request: &mut Exchange<'_>) -> Result<String, Failure> {
    let text = template.expand(request);
    let variables = request.variables.as_mut().ok_or(Failure::Snippet)?;
    // The overhead also bounds the number of headers, because a full `HeaderMap` panics.
    variables.expanded_bytes += text.len() + 64;
    if variables.expanded_bytes > MAX_EXPANDED_BYTES { Err(Failure::Snippet) } else { Ok(text) }
}

/// Why the remaining steps are skipped.
enum Stop {
    Respond(Box<Reply>),
    Last,
    Break,
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Respond(Box::new(failure.response()))
    }
}

fn refuse(status: StatusCode) -> Stop {
    Stop::Respond(Box::new(plain(status, "the Ingress's snippet does not pass this request to a backend")))
}

struct Interpreter<'a, 'r> {
    request: &'r mut Exchange<'a>,
    location: &'a Location,
    effects: Effects<'a>,
    is_rewritten: bool,
}

/// A rewrite may move the request to another route, whose location is returned and whose guards then apply.
pub fn run<'a>(location: &'a Location, request: &mut Exchange<'a>) -> (&'a Location, Effects<'a>) {
    let mut interpreter = Interpreter { request, location, effects: Effects::default(), is_rewritten: false };
    if interpreter.request.variables.is_some()
        && let Err(Stop::Respond(response)) = interpreter.phases()
    {
        interpreter.effects.response = Some(response);
    }
    (interpreter.location, interpreter.effects)
}

impl<'a> Interpreter<'a, '_> {
    fn phases(&mut self) -> Result<(), Stop> {
        for snippet in servers(self.location) {
            self.effects.levels = vec![self.blocks(servers(self.location))?];
            if let Err(response @ Stop::Respond(_)) = self.steps(&snippet.block) {
                return Err(response);
            }
        }
        for _ in 0..=MAX_REWRITES {
            let has_route = !std::mem::take(&mut self.is_rewritten) || self.reroute().is_some();
            let (routed, has_backend) = (self.request.head.uri.clone(), self.choose_location(has_route)?);
            match self.effects.levels.last().cloned().into_iter().flatten().try_for_each(|block| self.steps(block)) {
                Err(response @ Stop::Respond(_)) => return Err(response),
                Err(Stop::Break) => self.effects.target = Some(std::mem::replace(&mut self.request.head.uri, routed).to_string()),
                _ if self.is_rewritten => continue,
                _ => {}
            }
            return match self.effects.allows(self.request.client) {
                _ if has_backend => Ok(()),
                Some(false) => Err(refuse(StatusCode::FORBIDDEN)),
                // nginx would look for a file.
                _ => Err(refuse(StatusCode::NOT_FOUND)),
            };
        }
        Err(Failure::Snippet.into())
    }

    fn blocks(&self, snippets: impl Iterator<Item = &'a Snippet>) -> Result<Vec<&'a Block>, Stop> {
        let is_undecidable = |snippet: &Snippet| self.location.is_closed || (snippet.judges_address && self.request.client == UNKNOWN);
        snippets.map(|snippet| if is_undecidable(snippet) { Err(refuse(StatusCode::FORBIDDEN)) } else { Ok(&snippet.block) }).collect()
    }

    /// Stays within the host and namespace, whose server snippets have run, and the class, by which the client was identified.
    fn reroute(&mut self) -> Option<()> {
        let request = &mut *self.request;
        let (head, old) = (&request.head, request.route);
        let question =
            Question { port: request.downstream.port, has_ingresses: true, method: &head.method, uri: &head.uri, headers: &head.headers };
        let new = request.view.routes.find(&request.host, &question)?;
        let [from, to] = [old, new].map(|route| (&route.source.namespace, &route.source.host, route.global().is_some()));
        self.location = new.action.location.as_ref().filter(|_| from == to)?;
        request.route = new;
        request.delivery.record.route = new.metrics.clone().filter(|_| !request.is_subrequest);
        Some(())
    }

    /// Returns false if a snippet's own `location` wins, or no path of an Ingress matches.
    fn choose_location(&mut self, has_route: bool) -> Result<bool, Stop> {
        let route = self.request.route;
        let has_route = has_route && !route.action.shares.is_empty();
        let server = self.blocks(servers(self.location))?;
        let paths = self.blocks(self.location.policy.snippets.paths.iter().filter(|_| has_route))?;
        self.request.captures = route.captures(self.request.head.uri.path()).unwrap_or_default();
        let literal = route.source.path.split(['(', '[', '*', '+', '?', '$']).next().filter(|_| has_route).unwrap_or_default();
        let found = self.find(&[&paths[..], &server].concat(), literal.trim_end_matches(['/', '.']).len())?;
        self.effects.levels = vec![server, found.map_or(paths, |block| vec![block])];
        Ok(has_route && found.is_none())
    }

    /// `matched`: the length of the Ingress's path, with which prefixes compete.
    fn find(&mut self, blocks: &[&'a Block], matched: usize) -> Result<Option<&'a Block>, Stop> {
        let path = paths::decoded(self.request.head.uri.path());
        let all = || blocks.iter().copied().flat_map(|block| &block.locations);
        let literal = all().filter_map(|(selector, block)| match selector {
            Selector::Exact(exact) if *exact == path => Some((usize::MAX, true, block)),
            Selector::Prefix { path: prefix, beats_regex } if prefix.len() >= matched && path.starts_with(prefix) => {
                Some((prefix.len(), *beats_regex, block))
            }
            _ => None,
        });
        let longest = literal.max_by_key(|(length, ..)| *length);
        for (selector, block) in all().filter(|_| !matches!(longest, Some((_, true, _)))) {
            if let Selector::Regex(pattern) = selector
                && self.matches(pattern, &path, true)?
            {
                return Ok(Some(block));
            }
        }
        Ok(longest.map(|(.., block)| block))
    }

    /// Sets `$1` to `$9`. Those of a decoded path are encoded again, so that they cannot add a query or a header.
    fn matches(&mut self, pattern: &Pattern, input: &str, is_path: bool) -> Result<bool, Stop> {
        // In PCRE, `$` also matches before a final newline.
        for input in [input].into_iter().chain(input.strip_suffix('\n')) {
            if pattern.matches(input).map_err(|_| Failure::Snippet)? {
                let groups = pattern.captures(input).ok_or(Failure::Snippet)?.into_iter();
                self.request.captures =
                    groups.map(|group| if is_path { utf8_percent_encode(&group, NOT_IN_PATH).to_string() } else { group }).collect();
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn steps(&mut self, block: &'a Block) -> Result<(), Stop> {
        for step in &block.steps {
            match step {
                Step::Set(name, value) => {
                    let value = expand(value, self.request)?;
                    self.request.variables.as_mut().ok_or(Failure::Snippet)?.values.insert(name.clone(), value);
                }
                Step::If(condition, inner) if self.is_true(condition)? => {
                    // Only the last `if` that is true configures the response.
                    self.effects.levels.truncate(2);
                    self.effects.levels.push(vec![inner]);
                    self.steps(inner)?;
                }
                Step::If(..) => {}
                Step::Return(status, text) => {
                    let text = text.as_ref().map(|text| expand(text, self.request)).transpose()?;
                    return Err(self.respond(*status, text));
                }
                Step::Rewrite(rewrite) => self.rewrite(rewrite)?,
            }
        }
        Ok(())
    }

    fn is_true(&mut self, Condition { value, test, is_negated }: &Condition) -> Result<bool, Stop> {
        let is_path = value.is_path();
        let value = if is_path { paths::decoded(self.request.head.uri.path()) } else { value.expand(self.request) };
        let outcome = match test {
            Test::IsSet => !["", "0"].contains(&value.as_str()),
            Test::Equals(other) => value == expand(other, self.request)?,
            Test::Matches(pattern) => self.matches(pattern, &value, is_path)?,
        };
        Ok(outcome != *is_negated)
    }

    fn rewrite(&mut self, Rewrite { pattern, target, keeps_query, flag }: &Rewrite) -> Result<(), Stop> {
        if !self.matches(pattern, &paths::decoded(self.request.head.uri.path()), true)? {
            return Ok(());
        }
        let mut target = utf8_percent_encode(&expand(target, self.request)?, NOT_IN_URL).to_string();
        if let Some(query) = self.request.head.uri.query().filter(|_| *keeps_query) {
            target = format!("{target}{}{query}", if target.contains('?') { '&' } else { '?' });
        }
        let next = match flag {
            Flag::Redirect(status) => return Err(self.respond(*status, Some(target))),
            Flag::Continue => Ok(()),
            Flag::Last => Err(Stop::Last),
            Flag::Break => Err(Stop::Break),
        };
        let target = if target.starts_with('/') { target } else { format!("/{target}") };
        // A capture must not lead out of the new prefix with `..`.
        self.request.head.uri = headers::parse_target(&target).filter(|uri| !paths::plain(uri.path()).1).ok_or(Failure::InvalidPath)?;
        self.is_rewritten = true;
        next
    }

    fn respond(&self, status: StatusCode, text: Option<String>) -> Stop {
        Stop::Respond(Box::new(match (status.as_u16(), text) {
            (301..=303 | 307 | 308, Some(path)) if path.starts_with('/') => {
                redirect(status, &format!("{}://{}{path}", self.request.scheme(), self.request.authority))
            }
            (301..=303 | 307 | 308, Some(url)) => redirect(status, &url),
            (400.., None) => return refuse(status),
            (204 | 304, _) | (_, None) => empty(status),
            (_, Some(text)) => {
                let mut response = empty(status).map(|_| Either::Left(Full::from(text)));
                let declared = self.effects.levels.iter().flatten().rev().find_map(|block| block.default_type.clone());
                response.headers_mut().insert(CONTENT_TYPE, declared.unwrap_or(HeaderValue::from_static("text/html")));
                response
            }
        }))
    }
}

fn servers(location: &Location) -> impl Iterator<Item = &Snippet> {
    location.server_snippets.iter().map(|snippet| &**snippet).chain(&location.policy.snippets.global_server)
}
