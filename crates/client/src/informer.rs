//! Shared, indexed, typed caches of collections that follow the server. Must never write to the server.

mod cache;
mod subscription;

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use api::core::v1::Node;
use api::meta::v1::ObjectMeta;
use api::selector::Selector;
use base::Tasks;
use kube::Client;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch as channel;

use self::cache::Cache;
pub use self::subscription::Subscription;
use crate::api::{Api, Collection};
use crate::erased::{AnyArc, AnyObject, Decoder, typed};
use crate::known::KnownPod;
use crate::meta::{Object, ObjectKey, revision_of};
use crate::watch::{Selection, Step, follow_any};

/// A change of one object. An object replaced by another of the same name is `Deleted`, then `Added`.
#[derive(Debug)]
pub enum Delta<K: ?Sized> {
    Added(Arc<K>),
    Updated { old: Arc<K>, new: Arc<K> },
    Deleted(Arc<K>),
}

type AnyDelta = Delta<dyn AnyObject>;

impl<K: ?Sized> Clone for Delta<K> {
    fn clone(&self) -> Self {
        match self {
            Self::Added(new) => Self::Added(new.clone()),
            Self::Updated { old, new } => Self::Updated { old: old.clone(), new: new.clone() },
            Self::Deleted(old) => Self::Deleted(old.clone()),
        }
    }
}

impl<K: ?Sized> Delta<K> {
    /// The latest state, of a deleted object the last one.
    pub fn object(&self) -> &Arc<K> {
        match self {
            Self::Added(object) | Self::Updated { new: object, .. } | Self::Deleted(object) => object,
        }
    }

    /// The state before, if there was one.
    pub fn old(&self) -> Option<&Arc<K>> {
        match self {
            Self::Added(_) => None,
            Self::Updated { old, .. } | Self::Deleted(old) => Some(old),
        }
    }

    /// The state now, if the object exists.
    pub fn current(&self) -> Option<&Arc<K>> {
        match self {
            Self::Added(object) | Self::Updated { new: object, .. } => Some(object),
            Self::Deleted(_) => None,
        }
    }
}

impl AnyDelta {
    fn typed<K: Object>(self) -> Delta<K> {
        match self {
            Self::Added(new) => Delta::Added(typed(new)),
            Self::Updated { old, new } => Delta::Updated { old: typed(old), new: typed(new) },
            Self::Deleted(old) => Delta::Deleted(typed(old)),
        }
    }
}

/// The informers of one component: one per type and selection, started at first use. Cheap to clone.
#[derive(Clone)]
pub struct Informers {
    shared: Arc<Registry>,
}

struct Registry {
    client: Client,
    tasks: Tasks,
    /// Of whole collections, kept for the component's life.
    whole: Mutex<HashMap<TypeId, Arc<Shared>>>,
    /// Of selections, which end with their last user.
    selected: Mutex<HashMap<(TypeId, Selection), Weak<Shared>>>,
    /// By the type that is kept, with the type that is read.
    trims: Mutex<HashMap<TypeId, (Decoder, Trim)>>,
}

/// The large collections, which components of one process that begin and end together keep once.
#[derive(Clone)]
pub struct Common {
    pub pods: Informer<KnownPod>,
    pub nodes: Informer<Node>,
}

impl Common {
    pub fn start(client: Client, tasks: Tasks) -> Self {
        let informers = Informers::new(client, tasks);
        // None of them reads these.
        informers.trimmed::<Node>(|node| node.status.iter_mut().for_each(|status| (status.capacity, status.node_info) = (None, None)));
        Self { pods: informers.of(), nodes: informers.of() }
    }

    /// Makes them a component's own, before it asks for any. They keep its handlers for as long as they live.
    pub fn lend(&self, to: &Informers) {
        let both = [(TypeId::of::<KnownPod>(), self.pods.shared.clone()), (TypeId::of::<Node>(), self.nodes.shared.clone())];
        to.shared.whole.lock().extend(both);
    }
}

/// Drops what nobody reads.
type Trim = Arc<dyn Fn(AnyArc) -> AnyArc + Send + Sync>;

impl Informers {
    pub fn new(client: Client, tasks: Tasks) -> Self {
        let registry = Registry { client, tasks, whole: Mutex::default(), selected: Mutex::default(), trims: Mutex::default() };
        Self { shared: Arc::new(registry) }
    }

    pub fn client(&self) -> &Client {
        &self.shared.client
    }

    /// Drops fields that this component does not read before objects enter a cache. Call it before the first use of the type. Managed fields are
    /// always dropped.
    pub fn trimmed<K: Object>(&self, trim: fn(&mut K)) -> &Self {
        self.kept_as::<K, K>(Arc::new(move |object| {
            // Another informer of the process may hold the same object.
            let mut object = Arc::unwrap_or_clone(typed::<K>(object));
            trim(&mut object);
            Arc::new(object)
        }))
    }

    /// The same for large types of which little is kept: only that is copied. `None`: the object stays as it is.
    pub fn condensed<K: Object>(&self, condense: fn(&K) -> Option<K>) -> &Self {
        self.kept_as::<K, K>(Arc::new(move |object| {
            let object = typed::<K>(object);
            match condense(&object) {
                Some(own) => Arc::new(own),
                None => object,
            }
        }))
    }

    /// The same where what is kept has a type of its own. The whole is still read once for all informers of the process.
    pub fn derived<W: Object, K: Object>(&self, derive: fn(&W) -> K) -> &Self {
        self.kept_as::<W, K>(Arc::new(move |whole| Arc::new(derive(&typed::<W>(whole)))))
    }

    fn kept_as<W: Object, K: Object>(&self, trim: Trim) -> &Self {
        self.shared.trims.lock().insert(TypeId::of::<K>(), (Decoder::of::<W>(), trim));
        self
    }

    /// The whole collection, of all namespaces.
    pub fn of<K: Object<DynamicType = ()>>(&self) -> Informer<K> {
        let mut whole = self.shared.whole.lock();
        let shared = whole.entry(TypeId::of::<K>()).or_insert_with(|| self.start::<K>(Selection::default()));
        Informer::of(shared.clone())
    }

    /// The part of the collection that a field and a label selector name. It ends with its last handle or subscription.
    pub fn selected<K: Object<DynamicType = ()>>(&self, fields: &str, labels: &str) -> Informer<K> {
        let selection = Selection::new(fields, labels);
        let mut selected = self.shared.selected.lock();
        let id = (TypeId::of::<K>(), selection.clone());
        let shared = selected.get(&id).and_then(Weak::upgrade).unwrap_or_else(|| {
            let shared = self.start::<K>(selection);
            selected.insert(id, Arc::downgrade(&shared));
            shared
        });
        Informer::of(shared)
    }

    fn start<K: Object<DynamicType = ()>>(&self, selection: Selection) -> Arc<Shared> {
        let (decoder, trim) = self.shared.trims.lock().get(&TypeId::of::<K>()).cloned().unzip();
        let api = Api::<K>::all(self.shared.client.clone());
        Shared::start(api.collection().clone(), decoder.unwrap_or_else(Decoder::of::<K>), selection, trim, &self.shared.tasks)
    }
}

/// A cache of one collection. Cheap to clone; it follows the server until its last handle is dropped.
pub struct Informer<K> {
    shared: Arc<Shared>,
    kind: PhantomData<fn() -> K>,
}

impl<K> Clone for Informer<K> {
    fn clone(&self) -> Self {
        Self::of(self.shared.clone())
    }
}

type Handler = Box<dyn Fn(&AnyDelta) + Send + Sync>;

/// One piece of code for all types.
struct Shared {
    cache: RwLock<Cache>,
    /// Held over a change of the cache and its delivery, so that a new handler misses nothing and sees nothing twice.
    handlers: Mutex<Vec<Handler>>,
    synced: channel::Sender<bool>,
    revision: channel::Sender<u64>,
    tasks: Tasks,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

impl<K> Informer<K> {
    fn of(shared: Arc<Shared>) -> Self {
        Self { shared, kind: PhantomData }
    }
}

impl<K: Object> Informer<K> {
    /// Starts an informer outside a registry, for collections known only at run time. Must be called within a Tokio runtime.
    pub fn start(api: &Api<K>, selection: Selection, tasks: &Tasks) -> Self {
        Self::of(Shared::start(api.collection().clone(), Decoder::of::<K>(), selection, None, tasks))
    }

    /// `None` as namespace for cluster-scoped objects.
    pub fn get(&self, namespace: Option<&str>, name: &str) -> Option<Arc<K>> {
        self.shared.cache.read().get(namespace.unwrap_or_default(), name).cloned().map(typed)
    }

    pub fn get_key(&self, key: &ObjectKey) -> Option<Arc<K>> {
        self.shared.cache.read().get(&key.namespace, &key.name).cloned().map(typed)
    }

    /// All objects, in no order.
    pub fn list(&self) -> Vec<Arc<K>> {
        self.shared.cache.read().iter().cloned().map(typed).collect()
    }

    pub fn list_in(&self, namespace: &str) -> Vec<Arc<K>> {
        self.shared.cache.read().iter_in(namespace).cloned().map(typed).collect()
    }

    pub fn len(&self) -> usize {
        self.shared.cache.read().len()
    }

    pub fn len_in(&self, namespace: &str) -> usize {
        self.shared.cache.read().len_in(namespace)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds an index: `values` names the entries under which an object is found. The first one under a name stays.
    pub fn index(&self, name: &'static str, values: fn(&K) -> Vec<String>) -> &Self {
        let values = move |object: &dyn AnyObject| (object as &dyn Any).downcast_ref().map(values).unwrap_or_default();
        self.shared.cache.write().add_index(name, Box::new(values));
        self
    }

    /// The objects that the index `name` has under `value`, in no order. Empty when there is no such index.
    pub fn by_index(&self, name: &str, value: &str) -> Vec<Arc<K>> {
        self.shared.cache.read().by_index(name, value).into_iter().map(typed).collect()
    }

    /// The length of [`Self::by_index`], in constant time.
    pub fn count_by_index(&self, name: &str, value: &str) -> usize {
        self.shared.cache.read().slots(name, value).map_or(0, |slots| slots.len())
    }

    /// The objects of a namespace that match, in no order. The first call builds an index of labels.
    pub fn select(&self, namespace: &str, selector: &Selector) -> Vec<Arc<K>> {
        if !self.shared.cache.read().has_label_index() {
            self.shared.cache.write().index_labels();
        }
        self.shared.cache.read().select(namespace, selector).into_iter().map(typed).collect()
    }

    /// Enables [`Self::selecting`]. A kind has one selector, so only the first call has an effect.
    pub fn index_selectors(&self, selector_of: fn(&K) -> Option<Selector>) -> &Self {
        let selector_of = move |object: &dyn AnyObject| (object as &dyn Any).downcast_ref().and_then(selector_of);
        self.shared.cache.write().index_selectors(Box::new(selector_of));
        self
    }

    /// The objects in the namespace of `target` whose selectors match its labels.
    pub fn selecting(&self, target: &ObjectMeta) -> Vec<Arc<K>> {
        self.shared.cache.read().selecting(target).into_iter().map(typed).collect()
    }

    /// Calls `handler` for every object there is (as `Added`) and for every later change, in order, from the informer's task. It must be quick (put a key
    /// on a queue) and must not add handlers to the same informer; it may read the cache.
    pub fn on_change(&self, handler: impl Fn(&Delta<K>) + Send + Sync + 'static) {
        self.shared.add(Box::new(move |delta| handler(&delta.clone().typed())));
    }

    /// A queue of the changes from now on, beginning with `Added` for what is there. Changes of one object that were not yet received are merged, so it
    /// holds at most one entry per object.
    pub fn subscribe(&self) -> Subscription<K> {
        let (sender, subscription) = subscription::new(self.clone());
        self.shared.add(Box::new(move |delta| sender.push(delta)));
        subscription
    }

    /// Waits until the first list is complete and delivered.
    pub async fn synced(&self) {
        let mut synced = self.shared.synced.subscribe();
        // Cannot fail: the sender lives in `self`.
        drop(synced.wait_for(|&synced| synced).await);
    }

    pub fn is_synced(&self) -> bool {
        *self.shared.synced.borrow()
    }

    /// Every change up to this revision of the store is in the cache.
    pub fn revision(&self) -> u64 {
        *self.shared.revision.borrow()
    }

    /// Waits until the cache has seen a revision, such as that of one's own write.
    pub async fn seen(&self, revision: u64) {
        let mut seen = self.shared.revision.subscribe();
        drop(seen.wait_for(|&seen| seen >= revision).await);
    }
}

/// Drops the handlers when the informer's task ends. They hold informers, often in a cycle, which would leak the caches each time
/// a component restarts.
struct Running(Weak<Shared>);

impl Running {
    fn informer(&self) -> Weak<Shared> {
        self.0.clone()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let Some(shared) = self.0.upgrade() else { return };
        let handlers = std::mem::take(&mut *shared.handlers.lock());
        drop(handlers);
    }
}

impl Shared {
    fn start(collection: Collection, decoder: Decoder, selection: Selection, trim: Option<Trim>, tasks: &Tasks) -> Arc<Self> {
        let tasks = tasks.child();
        let shared = Arc::new(Self {
            cache: RwLock::new(Cache::default()),
            handlers: Mutex::default(),
            synced: channel::Sender::new(false),
            revision: channel::Sender::new(0),
            tasks: tasks.clone(),
        });
        let running = Running(Arc::downgrade(&shared));
        tasks.spawn_restarting("informer", move || {
            let (weak, trim) = (running.informer(), trim.clone());
            let sink = move |step| {
                if let Some(shared) = weak.upgrade() {
                    shared.step(step, trim.as_ref());
                }
            };
            follow_any(collection.clone(), decoder, selection.clone(), Box::new(sink))
        });
        shared
    }

    fn add(&self, handler: Handler) {
        let mut handlers = self.handlers.lock();
        let present: Vec<AnyArc> = self.cache.read().iter().cloned().collect();
        present.into_iter().for_each(|object| handler(&Delta::Added(object)));
        handlers.push(handler);
    }

    fn step(&self, step: Step<dyn AnyObject>, trim: Option<&Trim>) {
        let trimmed = |object: AnyArc| match trim {
            Some(trim) => trim(object),
            None => object,
        };
        let handlers = self.handlers.lock();
        let changes = match step {
            Step::Listing => {
                self.cache.write().begin_list();
                return;
            }
            Step::Seen(revision) => {
                drop(handlers);
                self.count(revision);
                return;
            }
            Step::Complete => {
                let gone = self.cache.write().end_list();
                deliver(&handlers, gone);
                self.synced.send_replace(true);
                return;
            }
            Step::Listed(object) => self.cache.write().apply(trimmed(object)),
            Step::Applied(object) => {
                let revision = revision_of(object.meta());
                let changes = self.cache.write().apply(trimmed(object));
                self.count(revision);
                changes
            }
            Step::Deleted(object) => {
                let revision = revision_of(object.meta());
                let changes = self.cache.write().delete(trimmed(object));
                self.count(revision);
                changes
            }
        };
        deliver(&handlers, changes);
    }

    /// Before the change is delivered: who hears of a change must find its revision seen.
    fn count(&self, revision: u64) {
        self.revision.send_if_modified(|seen| std::mem::replace(seen, revision.max(*seen)) < revision);
    }
}

fn deliver(handlers: &[Handler], changes: Vec<AnyDelta>) {
    for change in changes {
        for handler in handlers {
            handler(&change);
        }
    }
}

#[cfg(test)]
mod tests;
