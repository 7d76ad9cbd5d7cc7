//! `configuration-snippet` and `server-snippet`: an interpreter for the common nginx directives. None of them reads a file or names a
//! server. A snippet with any other directive closes its routes.

mod compile;
mod effects;
mod run;
mod syntax;

use std::sync::Arc;

use http::{HeaderName, HeaderValue, StatusCode};
use ipnet::IpNet;

use self::compile::Compiler;
pub use self::effects::Effects;
pub use self::run::{Variables, run};
use super::guards;
use super::pattern::{InvalidPattern, Pattern};
use super::reader::{PREFIX, Reader};
use super::template::{InvalidTemplate, Template};

const SERVER: &str = "server-snippet";
const LOCATION: &str = "location-snippet";
const CONFIGURATION: &str = "configuration-snippet";

#[derive(Debug, thiserror::Error)]
enum Unsupported {
    #[error("{0:?} is not supported here")]
    Directive(String),
    #[error("the argument {0:?} is invalid or not supported")]
    Argument(String),
    #[error("unexpected {0:?}")]
    Unexpected(char),
    #[error("a semicolon, quote or closing brace is missing")]
    Incomplete,
    #[error("it is too long or nested too deeply")]
    TooLarge,
    #[error(transparent)]
    Template(#[from] InvalidTemplate),
    #[error(transparent)]
    Pattern(#[from] InvalidPattern),
}

/// The directives of a snippet, or of a `location` or `if` in it.
#[derive(Default)]
struct Block {
    steps: Vec<Step>,
    locations: Vec<(Selector, Block)>,
    /// Whether to allow, and whom; `None` is `all`.
    access: Vec<(bool, Option<IpNet>)>,
    satisfy_any: bool,
    headers: Vec<(Stage, Edit)>,
    /// `auth_request_set`: a variable, and the header of the authentication server's response.
    auth_variables: Vec<(String, HeaderName)>,
    default_type: Option<HeaderValue>,
    ssl_name: Option<String>,
    sends_ssl_name: bool,
}

/// The directives of nginx's rewrite module, which run in order.
enum Step {
    Set(String, Template),
    If(Condition, Box<Block>),
    Return(StatusCode, Option<Template>),
    Rewrite(Rewrite),
}

struct Rewrite {
    pattern: Pattern,
    target: Template,
    keeps_query: bool,
    flag: Flag,
}

#[derive(Clone, Copy)]
enum Flag {
    Continue,
    Last,
    Break,
    Redirect(StatusCode),
}

struct Condition {
    value: Template,
    test: Test,
    is_negated: bool,
}

enum Test {
    IsSet,
    Equals(Template),
    Matches(Pattern),
}

enum Selector {
    Exact(String),
    Prefix { path: String, beats_regex: bool },
    Regex(Pattern),
}

/// When a header is changed.
#[derive(Clone, Copy, PartialEq)]
pub enum Stage {
    /// Before authentication.
    Input,
    ToBackend,
    FromBackend,
    Output,
}

enum Edit {
    Set(HeaderName, Template),
    Add {
        name: HeaderName,
        value: Template,
        always: bool,
    },
    /// In lower case; a final `*` matches any suffix.
    Remove(String),
}

pub struct Snippet {
    pub text: String,
    block: Block,
    judges_address: bool,
}

impl Snippet {
    /// Whether it can keep a request from the backend.
    pub fn restricts(&self) -> bool {
        !(self.block.steps.is_empty() && self.block.locations.is_empty() && self.block.access.is_empty())
    }
}

/// Those of one Ingress.
pub struct Snippets {
    /// Also applies to the other Ingresses of its hosts.
    pub server: Option<Arc<Snippet>>,
    global_server: Option<Snippet>,
    paths: Vec<Snippet>,
}

/// For a key of the global ConfigMap.
pub fn is_supported(key: &str, text: &str) -> bool {
    [SERVER, LOCATION].contains(&key) && Compiler::default().snippet(text, key == SERVER).is_ok()
}

impl Snippets {
    pub fn parse(reader: &mut Reader<'_>) -> Self {
        // Annotations that are not read fail closed.
        let is_allowed = reader.global.is_none_or(|global| global.allows_snippets);
        let [server, paths] = [SERVER, CONFIGURATION].map(|name| if is_allowed { reader.own(name) } else { None });
        let [global_server, global_paths] = [SERVER, LOCATION].map(|key| reader.global.and_then(|global| global.snippet(key)));
        let mut compiler = Compiler::default();
        let mut read = |name, text: Option<&str>| read(reader, &mut compiler, name, text?);
        Self {
            server: read(SERVER, server).map(Arc::new),
            global_server: read(SERVER, global_server),
            paths: read(CONFIGURATION, paths).into_iter().chain(read(LOCATION, global_paths)).collect(),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Snippet> {
        self.paths.iter().chain(self.server.as_deref()).chain(&self.global_server)
    }

    /// `proxy_ssl_name` and `proxy_ssl_server_name`.
    pub fn backend_tls(&self) -> (Option<&str>, bool) {
        (self.iter().find_map(|snippet| snippet.block.ssl_name.as_deref()), self.iter().any(|snippet| snippet.block.sends_ssl_name))
    }
}

fn read(reader: &mut Reader<'_>, compiler: &mut Compiler, name: &str, text: &str) -> Option<Snippet> {
    let snippet = compiler.snippet(text, name == SERVER);
    compiler.warnings.drain(..).for_each(|warning| reader.warn(name, warning));
    let scope = guards::scope(&format!("{PREFIX}{name}"), text);
    match (&snippet, scope, reader.global.and_then(|global| global.unusable_real_ip)) {
        (Ok(snippet), Some(scope), Some(key)) if snippet.judges_address => {
            reader.close(name, scope, format_args!("the global setting {key} leaves the client's address unknown"));
        }
        (Ok(_), ..) => {}
        (Err(error), Some(scope), _) => reader.close(name, scope, error),
        (Err(error), None, _) => reader.warn(name, format_args!("it is ignored: {error}")),
    }
    snippet.ok()
}
