//! Reads every stored value of a datastore, without an API server.

use std::sync::Arc;

use anyhow::Result;
use apiserver::Inspector;
use node_state::Installation;
use node_state::installation::encryption::{is_in_use, key_file};
use store::{KeyRange, KeyValue, Kv, RangeRequest};

const PAGE: usize = 200;

/// `visit` gets a decoder with the node's encryption settings.
pub async fn for_each(node: &Installation, kv: &dyn Kv, mut visit: impl FnMut(&Inspector, &KeyValue) -> Result<()>) -> Result<()> {
    let mut options = crate::components::apiserver(node)?;
    if is_in_use(node) {
        options.encryption_provider_config = Some(key_file(&node.layout));
    }
    let tasks = base::Tasks::new();
    let _stop = tasks.token().drop_guard();
    let inspector = Inspector::new(&options, Arc::new(store::Engine::in_memory(store::EngineOptions::default(), &tasks)))?;
    let mut range = KeyRange::prefix("/");
    loop {
        let page = kv.range(RangeRequest { limit: PAGE, serializable: true, ..RangeRequest::new(range.clone()) }).await?;
        page.kvs.iter().try_for_each(|object| visit(&inspector, object))?;
        let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(()) };
        range.key = [&last.key[..], b"\0"].concat().into();
    }
}
