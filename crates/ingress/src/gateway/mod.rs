//! The Gateway API: Gateways open ports, routes (HTTPRoute, GRPCRoute, TLSRoute, TCPRoute, UDPRoute) are rules for what comes in there.
//!
//! `definitions` has the kinds, `types` what is read of them; `plan` makes of all objects the rules and their statuses, `rules` one route's, `trust` whom pods are believed to be.

pub(crate) mod addresses;
mod definitions;
mod plan;
mod rules;
mod status;
mod trust;
mod types;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use base::Tasks;
use client::{Api, Client, Informer};
use kube::api::PostParams;
use kube::core::{ApiResource, DynamicObject};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::Notify;

use self::plan::ports;
pub use self::plan::{Lookup, Plan, World};
pub use self::status::publish;
pub use self::trust::{Trust, Trusts};
use self::types::{ClassSpec, Object};
use crate::CLASS;
use crate::listen::{Gate, Ports, Traffic};

pub const GROUP: &str = "gateway.networking.k8s.io";
/// The controller that our GatewayClass names.
pub const CONTROLLER: &str = "oxikube.io/gateway";

pub fn resource(kind: &str) -> ApiResource {
    let plural = match kind {
        "GatewayClass" => "gatewayclasses".to_owned(),
        "BackendTLSPolicy" => "backendtlspolicies".to_owned(),
        other => format!("{}s", other.to_lowercase()),
    };
    // Grants are stored and known everywhere under their old version.
    let version = if kind == "ReferenceGrant" { "v1beta1" } else { "v1" };
    ApiResource { group: GROUP.into(), version: version.into(), api_version: format!("{GROUP}/{version}"), kind: kind.into(), plural }
}

/// Installs the kinds and then follows their objects. Ingresses do not wait for that.
pub fn follow(installer: Option<Client>, client: &Client, tasks: &Tasks, changed: &Arc<Notify>) -> Arc<OnceLock<Objects>> {
    let objects = Arc::new(OnceLock::new());
    let (found, client, group, changed) = (objects.clone(), client.clone(), tasks.clone(), changed.clone());
    tasks.spawn("gateway-kinds", async move {
        if let Some(installer) = &installer
            && let Err(error) = definitions::ensure(installer).await
        {
            tracing::warn!(%error, "cannot install the Gateway API CRDs");
        }
        let objects = found.get_or_init(|| Objects::watch(&client, &group, &changed));
        if installer.is_some() {
            ensure_class(client, objects.classes.clone()).await;
        }
    });
    objects
}

/// All objects of the API.
pub struct Objects {
    classes: Informer<DynamicObject>,
    gateways: Informer<DynamicObject>,
    http_routes: Informer<DynamicObject>,
    grpc_routes: Informer<DynamicObject>,
    tls_routes: Informer<DynamicObject>,
    tcp_routes: Informer<DynamicObject>,
    udp_routes: Informer<DynamicObject>,
    tls_policies: Informer<DynamicObject>,
    grants: Informer<DynamicObject>,
}

impl Objects {
    fn watch(client: &Client, tasks: &Tasks, changed: &Arc<Notify>) -> Self {
        let informer = |kind: &str| {
            let api = Api::<DynamicObject>::all_with(client.clone(), &resource(kind));
            let informer = Informer::start(&api, client::Selection::default(), tasks);
            let changed = changed.clone();
            informer.on_change(move |_| changed.notify_one());
            informer
        };
        let objects = Self {
            classes: informer("GatewayClass"),
            gateways: informer("Gateway"),
            http_routes: informer("HTTPRoute"),
            grpc_routes: informer("GRPCRoute"),
            tls_routes: informer("TLSRoute"),
            tcp_routes: informer("TCPRoute"),
            udp_routes: informer("UDPRoute"),
            tls_policies: informer("BackendTLSPolicy"),
            grants: informer("ReferenceGrant"),
        };
        // A list without objects tells nobody that it has come.
        let (needed, changed) = (objects.needed().map(Clone::clone), changed.clone());
        tasks.spawn("gateway-lists", async move {
            for informer in needed {
                informer.synced().await;
            }
            changed.notify_one();
        });
        objects
    }

    /// Older bundles do not have the others in this version.
    fn needed(&self) -> [&Informer<DynamicObject>; 4] {
        [&self.classes, &self.gateways, &self.http_routes, &self.grants]
    }

    fn routes(&self) -> [(&'static str, &Informer<DynamicObject>); 5] {
        [
            ("HTTPRoute", &self.http_routes),
            ("GRPCRoute", &self.grpc_routes),
            ("TLSRoute", &self.tls_routes),
            ("TCPRoute", &self.tcp_routes),
            ("UDPRoute", &self.udp_routes),
        ]
    }

    /// The kinds whose objects will all be in the next `world`.
    pub fn listed_kinds(&self) -> Vec<&'static str> {
        if !self.needed().iter().all(|informer| informer.is_synced()) {
            return Vec::new();
        }
        self.routes().into_iter().filter(|(_, informer)| informer.is_synced()).map(|(kind, _)| kind).chain(["Gateway"]).collect()
    }

    /// Where a part is not known yet, or the kinds do not exist, there is nothing to plan.
    pub async fn world<'a>(&self, open_ports: Option<&mut Ports>, lookup: &'a dyn Lookup, reached_at: &'a [IpAddr]) -> Option<World<'a>> {
        if !self.needed().iter().all(|informer| informer.is_synced()) {
            return None;
        }
        let classes: Vec<Object<ClassSpec>> = objects(&self.classes);
        let classes: Vec<_> = classes.into_iter().filter(|class| class.spec.controller_name == CONTROLLER).collect();
        let mut gateways: Vec<Object<types::GatewaySpec>> = objects(&self.gateways);
        gateways.retain(|gateway| classes.iter().any(|class| class.name() == gateway.spec.gateway_class_name));
        gateways.sort_by_cached_key(|gateway| crate::routes::age(&gateway.meta));
        let wanted: BTreeMap<Gate, Traffic> = ports(&gateways);
        let refused = match open_ports {
            Some(open_ports) => open_ports.set(&wanted).await,
            None => hashbrown::HashMap::new(),
        };
        let routes = self.routes().into_iter().flat_map(|(kind, informer)| objects(informer).into_iter().map(move |route| (kind, route)));
        let mut routes: Vec<(&str, Object<types::RouteSpec>)> = routes.collect();
        routes.sort_by_cached_key(|(_, route)| crate::routes::age(&route.meta));
        let mut tls_policies = objects(&self.tls_policies);
        tls_policies.sort_by_cached_key(|policy: &Object<types::TlsPolicySpec>| crate::routes::age(&policy.meta));
        Some(World {
            owners: Arc::default(),
            classes,
            gateways,
            routes,
            grants: objects(&self.grants),
            tls_policies,
            ports: wanted,
            refused,
            reached_at,
            virtual_ips: None,
            now: base::clock::now(),
            lookup,
        })
    }
}

fn objects<S: DeserializeOwned>(informer: &Informer<DynamicObject>) -> Vec<Object<S>> {
    informer.list().iter().filter_map(|object| Object::of(object)).collect()
}

async fn ensure_class(client: Client, classes: Informer<DynamicObject>) {
    classes.synced().await;
    if classes.get(None, CLASS).is_some() {
        return;
    }
    let kind = resource("GatewayClass");
    let class = DynamicObject::new(CLASS, &kind).data(json!({"spec": {"controllerName": CONTROLLER}}));
    if let Err(error) = Api::<DynamicObject>::all_with(client, &kind).create(&PostParams::default(), &class).await {
        tracing::warn!(%error, "cannot create the GatewayClass {CLASS}");
    }
}
