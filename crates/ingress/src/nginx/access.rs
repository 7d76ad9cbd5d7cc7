//! Combines source ranges, basic authentication and external authentication, as nginx's `satisfy` does.

use std::net::IpAddr;

use http::header::AUTHORIZATION;
use http::{HeaderMap, StatusCode};
use ipnet::IpNet;

use super::basic_auth::BasicAuth;
use super::external_auth::ExternalAuth;
use super::guards::Scope;
use super::reader::{Reader, cidr, cidrs, contains, list};
use super::real_ip::UNKNOWN;
use super::snippet::Effects;
use crate::exchange::Exchange;
use crate::response::{Reply, plain};

pub struct Access {
    allowed: Option<Vec<IpNet>>,
    denied: Vec<IpNet>,
    basic: Option<BasicAuth>,
    pub external: Option<ExternalAuth>,
    any_suffices: bool,
}

impl Access {
    pub fn parse(reader: &mut Reader<'_>) -> Self {
        const DENYLIST: &str = "denylist-source-range";
        let allowed = reader.text("allowlist-source-range").or(reader.text("whitelist-source-range"));
        for invalid in allowed.into_iter().flat_map(list).filter(|item| cidr(item).is_none()) {
            reader.warn("allowlist-source-range", format_args!("{invalid:?} is not a CIDR, so it matches no client"));
        }
        // An empty list is more likely a templating mistake than a wish to allow everyone.
        let is_empty = allowed.is_none() && ["allowlist-source-range", "whitelist-source-range"].iter().any(|name| reader.has(name));
        if is_empty {
            reader.close("allowlist-source-range", Scope::Paths, "the list is empty");
        }
        let denied = cidrs(reader.text(DENYLIST).unwrap_or_default());
        if denied.is_none() {
            reader.close(DENYLIST, Scope::Paths, "it is not a list of CIDRs");
        }
        if let Some(key) = reader.global.and_then(|global| global.unusable_real_ip)
            && (allowed.is_some() || reader.text(DENYLIST).is_some())
        {
            let name = if allowed.is_some() { "allowlist-source-range" } else { DENYLIST };
            reader.close(name, Scope::Paths, format_args!("the global setting {key} leaves the client's address unknown"));
        }
        Self {
            allowed: allowed.map(|text| list(text).filter_map(cidr).collect()),
            denied: denied.unwrap_or_default(),
            basic: BasicAuth::parse(reader),
            external: ExternalAuth::parse(reader),
            any_suffices: reader.choice("satisfy", &[("all", false), ("any", true)]).unwrap_or(false),
        }
    }

    pub fn authenticates(&self) -> bool {
        self.basic.is_some() || self.external.is_some()
    }

    pub fn is_restricted(&self) -> bool {
        self.authenticates() || self.allowed.is_some() || !self.denied.is_empty()
    }

    pub fn allows_address(&self, client: IpAddr) -> bool {
        if client == UNKNOWN {
            return self.allowed.is_none() && self.denied.is_empty();
        }
        !contains(&self.denied, client) && self.allowed.as_ref().is_none_or(|allowed| contains(allowed, client))
    }

    /// The response for a request that may not pass. ACME challenges are exempt from authentication, but not from source ranges.
    pub async fn check(&self, request: &mut Exchange<'_>, snippets: &Effects<'_>, is_acme: bool) -> Option<Reply> {
        let mut granted = HeaderMap::new();
        let (verdict, any_suffices) = (snippets.allows(request.client), self.any_suffices || snippets.satisfy_any());
        let is_allowed = self.allows_address(request.client) && verdict != Some(false);
        let mut rejection = (!is_allowed).then(|| plain(StatusCode::FORBIDDEN, "requests from this address are not allowed"));
        // With `any` the first success decides, with `all` the first failure. Not being on a denylist is no success.
        let mut is_decided =
            is_acme || if any_suffices { is_allowed && (self.allowed.is_some() || verdict.is_some()) } else { !is_allowed };
        if let Some(basic) = self.basic.as_ref().filter(|_| !is_decided) {
            rejection = basic.check(&request.head.headers).await;
            is_decided = rejection.is_none() == any_suffices;
        }
        if let Some(external) = self.external.as_ref().filter(|_| !is_decided) {
            // A challenge is more useful to the client than 403.
            let challenge = rejection.filter(|response| response.status() == StatusCode::UNAUTHORIZED);
            rejection =
                external.check(request, &mut granted).await.map(|own| challenge.filter(|_| own.status().is_client_error()).unwrap_or(own));
        }
        if self.basic.is_some() {
            request.head.headers.remove(AUTHORIZATION);
        }
        self.external.iter().for_each(|external| external.drop_forged(&mut request.head.headers));
        request.head.headers.extend(granted);
        rejection
    }
}
