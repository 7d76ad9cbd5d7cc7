//! Checks the directives of a snippet and turns them into blocks. Pure.

use std::str::FromStr;

use http::{HeaderName, StatusCode};

use super::syntax::{self, Directive};
use super::{Block, Condition, Edit, Flag, Rewrite, Selector, Snippet, Stage, Step, Test, Unsupported};
use crate::headers::is_framing;
use crate::nginx::Pattern;
use crate::nginx::reader::cidr;
use crate::nginx::template::Template;

/// Prefixes of directives that only tune performance or logging.
const TUNING: &str = "access_log brotli charset chunked_transfer_encoding client_body_buffer_size client_body_timeout client_header_ \
    client_max_body_size error_log etag expires grpc_connect_timeout grpc_read_timeout grpc_send_timeout grpc_socket_keepalive gzip \
    keepalive_ large_client_header_buffers log_not_found proxy_buffer proxy_busy_buffers_size proxy_cache_bypass proxy_connect_timeout \
    proxy_http_version proxy_max_temp_file_size proxy_next_upstream proxy_no_cache proxy_pass_header proxy_read_timeout \
    proxy_request_buffering proxy_send_timeout proxy_socket_keepalive send_timeout sendfile server_tokens tcp_no";
/// Prefixes of variables that control nginx or ingress-nginx.
const RESERVED: [&str; 4] = ["proxy_", "pass_", "limit_", "balancer_"];

#[derive(Clone, Copy, PartialEq)]
enum Context {
    Server,
    /// The location of an Ingress's path.
    Path,
    /// A `location` in the snippet, which has no backend.
    Location,
}

#[derive(Default)]
pub(super) struct Compiler {
    pub warnings: Vec<String>,
    /// Carried from one snippet of an Ingress to the next.
    variables: Vec<String>,
    judges_address: bool,
}

fn invalid(word: &str) -> Unsupported {
    Unsupported::Argument(word.into())
}

fn argument<T: FromStr>(word: &str) -> Result<T, Unsupported> {
    word.parse().map_err(|_| invalid(word))
}

fn header(word: &str) -> Result<HeaderName, Unsupported> {
    word.trim().parse().ok().filter(|name| !is_framing(name) && !word.starts_with('-') && !word.contains('*')).ok_or_else(|| invalid(word))
}

fn is_url(text: &str) -> bool {
    ["http://", "https://", "$scheme"].iter().any(|start| text.starts_with(start))
}

fn regex(operator: &str, text: &str) -> Result<Pattern, Unsupported> {
    Ok(format!("{}{text}", if operator.ends_with('*') { "(?i)" } else { "" }).parse()?)
}

fn selector(words: &[&str]) -> Result<Selector, Unsupported> {
    let text = words.concat();
    let operator = ["=", "^~", "~*", "~"].into_iter().find(|operator| text.starts_with(operator)).unwrap_or_default();
    match (operator, &text[operator.len()..]) {
        (_, path) if words.len() > 1 && words != [operator, path] => Err(invalid(&words.join(" "))),
        ("~" | "~*", pattern) => regex(operator, pattern).map(Selector::Regex),
        (_, path) if !path.starts_with('/') => Err(invalid(path)),
        ("=", path) => Ok(Selector::Exact(path.into())),
        (_, path) => Ok(Selector::Prefix { path: path.into(), beats_regex: operator == "^~" }),
    }
}

impl Compiler {
    pub fn snippet(&mut self, text: &str, is_server: bool) -> Result<Snippet, Unsupported> {
        self.judges_address = false;
        let block = self.block(&syntax::parse(text)?, if is_server { Context::Server } else { Context::Path }, false)?;
        Ok(Snippet { text: text.into(), block, judges_address: self.judges_address })
    }

    fn template(&self, text: &str) -> Result<Template, Unsupported> {
        Ok(Template::in_snippet(text, &self.variables)?)
    }

    fn declare(&mut self, word: &str) -> Result<String, Unsupported> {
        let is_free = |name: &&str| word.parse::<Template>().is_err() && !RESERVED.iter().any(|prefix| name.starts_with(prefix));
        let name = word.strip_prefix('$').filter(is_free).ok_or_else(|| invalid(word))?;
        self.variables.push(name.into());
        Ok(name.into())
    }

    fn block(&mut self, directives: &[Directive], context: Context, is_conditional: bool) -> Result<Block, Unsupported> {
        let mut block = Block::default();
        for directive in directives {
            let words: Vec<&str> = directive.words.iter().map(String::as_str).collect();
            self.judges_address |= ["if", "set"].contains(&words[0]) && words.iter().any(|word| word.contains("remote_addr"));
            match (&words[..], &directive.block) {
                (["if", condition @ ..], Some(inner)) if !is_conditional => {
                    block.steps.push(Step::If(self.condition(condition)?, Box::new(self.block(inner, context, true)?)));
                }
                (["location", path @ ..], Some(inner)) if !is_conditional && context != Context::Location => {
                    block.locations.push((selector(path)?, self.block(inner, Context::Location, false)?));
                }
                (["set" | "return" | "rewrite", ..], None) => block.steps.push(self.step(&words, context)?),
                ([name, ..], None) if TUNING.split(' ').any(|prefix| name.starts_with(prefix)) => {
                    self.warnings.push(format!("{name} has no effect here"));
                }
                ([name @ ("add_header" | "more_set_headers"), ..], None) => match self.edits(&words, context) {
                    Ok(edits) => block.headers.extend(edits),
                    Err(error) => self.warnings.push(format!("{name} is ignored: {error}")),
                },
                ([name, ..], None) if name.contains("_header") => block.headers.extend(self.edits(&words, context)?),
                (_, None) if !is_conditional => self.setting(&words, &mut block)?,
                _ => return Err(Unsupported::Directive(words.join(" "))),
            }
        }
        Ok(block)
    }

    fn setting(&mut self, words: &[&str], block: &mut Block) -> Result<(), Unsupported> {
        match *words {
            [verb @ ("allow" | "deny"), "all"] => block.access.push((verb == "allow", None)),
            [verb @ ("allow" | "deny"), range] => {
                self.judges_address = true;
                block.access.push((verb == "allow", Some(cidr(range).ok_or_else(|| invalid(range))?)));
            }
            ["satisfy", mode @ ("any" | "all")] => block.satisfy_any = mode == "any",
            ["internal"] => block.steps.insert(0, Step::Return(StatusCode::NOT_FOUND, None)),
            ["default_type", value] => block.default_type = Some(argument(value)?),
            ["auth_request_set", name, value] => {
                let source = value.strip_prefix("$upstream_http_").filter(|rest| !rest.contains('$')).ok_or_else(|| invalid(value))?;
                block.auth_variables.push((self.declare(name)?, argument(&source.replace('_', "-"))?));
            }
            ["proxy_ssl_name", name] if !name.contains('$') => block.ssl_name = Some(name.into()),
            ["proxy_ssl_server_name", mode @ ("on" | "off")] => block.sends_ssl_name = mode == "on",
            ["proxy_redirect" | "proxy_cache" | "proxy_ssl_verify", "off"] => {}
            _ => return Err(Unsupported::Directive(words.join(" "))),
        }
        Ok(())
    }

    fn edits(&mut self, words: &[&str], context: Context) -> Result<Vec<(Stage, Edit)>, Unsupported> {
        let stage = match words[0] {
            "more_set_input_headers" | "more_clear_input_headers" => Stage::Input,
            "proxy_set_header" | "grpc_set_header" => Stage::ToBackend,
            "proxy_hide_header" | "grpc_hide_header" => Stage::FromBackend,
            _ => Stage::Output,
        };
        let set = |line: &&str| {
            let (name, value) = line.split_once(':').unwrap_or((line, ""));
            Ok((stage, Edit::Set(header(name)?, self.template(value.trim_start())?)))
        };
        let remove = |name: &&str| {
            let name = name.trim_end_matches([':', ' ']);
            header(name.strip_suffix('*').unwrap_or(name)).map(|_| (stage, Edit::Remove(name.to_ascii_lowercase())))
        };
        match words {
            // WebSockets need no configuration.
            ["proxy_set_header", name, _] if ["upgrade", "connection"].contains(&&*name.to_ascii_lowercase()) => Ok(Vec::new()),
            [name, _, _] if stage == Stage::ToBackend && context == Context::Server => {
                self.warnings.push(format!("{name} has no effect at the server level, as in ingress-nginx"));
                Ok(Vec::new())
            }
            [_, name, value] if stage == Stage::ToBackend => Ok(vec![(stage, Edit::Set(header(name)?, self.template(value)?))]),
            ["add_header", name, value] | ["add_header", name, value, "always"] => {
                Ok(vec![(stage, Edit::Add { name: header(name)?, value: self.template(value)?, always: words.len() > 3 })])
            }
            ["more_set_headers" | "more_set_input_headers", lines @ ..] => lines.iter().map(set).collect(),
            ["more_clear_headers" | "more_clear_input_headers" | "proxy_hide_header" | "grpc_hide_header", names @ ..] => {
                names.iter().map(remove).collect()
            }
            _ => Err(Unsupported::Directive(words.join(" "))),
        }
    }

    fn step(&mut self, words: &[&str], context: Context) -> Result<Step, Unsupported> {
        let unsupported = || Unsupported::Directive(words.join(" "));
        match words {
            ["set", name, value] => Ok(Step::Set(self.declare(name)?, self.template(value)?)),
            ["return", url] if is_url(url) => Ok(Step::Return(StatusCode::FOUND, Some(self.template(url)?))),
            // nginx closes the connection.
            ["return", "444"] => Ok(Step::Return(StatusCode::FORBIDDEN, None)),
            ["return", code] | ["return", code, _] if !code.starts_with('1') => {
                Ok(Step::Return(argument(code)?, words.get(2).map(|text| self.template(text)).transpose()?))
            }
            ["rewrite", pattern, target, flag @ ..] => {
                let flag = match flag {
                    ["permanent"] => Flag::Redirect(StatusCode::MOVED_PERMANENTLY),
                    ["redirect"] => Flag::Redirect(StatusCode::FOUND),
                    [] | ["last" | "break"] if is_url(target) => Flag::Redirect(StatusCode::FOUND),
                    [] => Flag::Continue,
                    ["last"] => Flag::Last,
                    ["break"] if context != Context::Location => Flag::Break,
                    _ => return Err(unsupported()),
                };
                let (keeps_query, target) = (!target.ends_with('?'), self.template(target.strip_suffix('?').unwrap_or(target))?);
                Ok(Step::Rewrite(Rewrite { pattern: pattern.parse()?, target, keeps_query, flag }))
            }
            _ => Err(unsupported()),
        }
    }

    fn condition(&self, words: &[&str]) -> Result<Condition, Unsupported> {
        let unsupported = || invalid(&words.join(" "));
        // A parenthesis is either a word of its own or a part of its neighbour.
        let mut inner = match words {
            ["(", rest @ ..] => rest.to_vec(),
            [first, rest @ ..] => [&[first.strip_prefix('(').ok_or_else(unsupported)?], rest].concat(),
            [] => Vec::new(),
        };
        let last = inner.pop().and_then(|last| last.strip_suffix(')')).ok_or_else(unsupported)?;
        inner.extend(Some(last).filter(|last| !last.is_empty()));
        let (operator, test) = match inner[..] {
            [value, ..] if !value.starts_with('$') => return Err(unsupported()),
            [_] => ("", Test::IsSet),
            [_, operator @ ("=" | "!="), other] => (operator, Test::Equals(self.template(other)?)),
            [_, operator @ ("~" | "~*" | "!~" | "!~*"), pattern] => (operator, Test::Matches(regex(operator, pattern)?)),
            _ => return Err(unsupported()),
        };
        Ok(Condition { value: self.template(inner[0])?, test, is_negated: operator.starts_with('!') })
    }
}
