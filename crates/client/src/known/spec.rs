//! What is kept of a pod's spec. It is cut out of the text, and decoded once for all pods in which it reads the same.

use std::ops::Deref;
use std::sync::{Arc, LazyLock, Weak};

use api::core::v1::PodSpec;
use codec::{Codec, Cursor};
use hashbrown::HashMap;
use memchr::memmem::Finder;
use parking_lot::Mutex;

/// Fields that are kept as they are.
const OF_POD: &[&str] = &[
    "hostNetwork",
    "hostUsers",
    "nodeSelector",
    "overhead",
    "preemptionPolicy",
    "priority",
    "resourceClaims",
    "resources",
    "schedulerName",
    "schedulingGates",
    "schedulingGroup",
    "terminationGracePeriodSeconds",
    "tolerations",
    "topologySpreadConstraints",
];
const OF_CONTAINER: &[&str] = &["image", "name", "ports", "resources", "restartPolicy", "restartPolicyRules"];
/// These only of the few pods that have SELinux labels of their own, which are warned about.
const OF_LABELLED: &[&str] = &["securityContext", "volumeMounts"];
/// Volumes that are made on the node for the pod alone are left out.
const OWN_VOLUMES: &[&str] = &["configMap", "downwardAPI", "emptyDir", "hostPath", "projected", "secret"];

static LABELS: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("\"seLinuxOptions\""));
static ALIKES: LazyLock<Mutex<Alikes>> = LazyLock::new(Mutex::default);

/// By their text.
#[derive(Default)]
struct Alikes {
    specs: HashMap<Box<str>, Weak<PodSpec>>,
    /// At this number those are forgotten that no pod has any more.
    full: usize,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct KnownSpec {
    pub node_name: Option<String>,
    pub hostname: Option<String>,
    pub subdomain: Option<String>,
    /// What the pods of one owner mostly have in common.
    pub alike: Arc<PodSpec>,
}

impl Deref for KnownSpec {
    type Target = PodSpec;

    fn deref(&self) -> &PodSpec {
        &self.alike
    }
}

impl From<&PodSpec> for KnownSpec {
    fn from(whole: &PodSpec) -> Self {
        let json = whole.encode();
        Cursor::of(&json).and_then(|mut from| Self::read(&mut from, &json)).expect("what the codec has written can be read")
    }
}

impl KnownSpec {
    /// Passes a spec, which is a part of `json`.
    pub(super) fn read(from: &mut Cursor<'_>, json: &[u8]) -> Option<Self> {
        let is_labelled = LABELS.find(json).is_some();
        let is_kept = |names: &[&str], name: &str| names.contains(&name) || is_labelled && OF_LABELLED.contains(&name);
        let container =
            |from: &mut Cursor<'_>, out: &mut String| object(from, out, |from, name, out| copy(from, out, is_kept(OF_CONTAINER, name)));
        let (mut node_name, mut hostname, mut subdomain, mut affinity) = (None, None, None, None);
        let mut kept = String::with_capacity(1024);
        object(from, &mut kept, |from, name, out| match name {
            "nodeName" => from.text().map(|text| node_name = Some(text.into_owned())),
            "hostname" => from.text().map(|text| hostname = Some(text.into_owned())),
            "subdomain" => from.text().map(|text| subdomain = Some(text.into_owned())),
            "affinity" => from.jump().map(|text| affinity = Some(text)),
            "containers" | "initContainers" => list(from, out, container),
            "volumes" => list(from, out, |from, out| from.jump().map(|volume| out.extend((!is_own(volume)).then_some(volume)))),
            _ => copy(from, out, is_kept(OF_POD, name)),
        })?;
        if let Some(affinity) = affinity {
            // Until it is bound, a daemon's node is in its affinity. After that it would only keep the daemons from sharing.
            let is_spent = node_name.as_ref().is_some_and(|name| !name.is_empty()) && affinity.contains("\"matchFields\"");
            kept.pop();
            kept.push_str(if kept.len() > 1 { ",\"affinity\":" } else { "\"affinity\":" });
            object(&mut Cursor::new(affinity), &mut kept, |from, name, out| {
                copy(from, out, matches!(name, "podAffinity" | "podAntiAffinity") || name == "nodeAffinity" && !is_spent)
            })?;
            kept.push('}');
        }
        Some(Self { node_name, hostname, subdomain, alike: share(&kept)? })
    }
}

fn share(json: &str) -> Option<Arc<PodSpec>> {
    if let Some(known) = ALIKES.lock().specs.get(json).and_then(Weak::upgrade) {
        return Some(known);
    }
    let mut spec = PodSpec::decode(json.as_bytes()).ok()?;
    // Each of these is large, and lists grow by several at a time.
    spec.init_containers.iter_mut().chain([&mut spec.containers]).for_each(Vec::shrink_to_fit);
    spec.volumes.iter_mut().for_each(Vec::shrink_to_fit);
    let (spec, mut alikes) = (Arc::new(spec), ALIKES.lock());
    if alikes.specs.len() >= alikes.full {
        alikes.specs.retain(|_, spec| spec.strong_count() > 0);
        alikes.full = 2 * alikes.specs.len() + 64;
    }
    alikes.specs.insert(json.into(), Arc::downgrade(&spec));
    Some(spec)
}

fn is_own(volume: &str) -> bool {
    let mut is_own = false;
    Cursor::new(volume).fields(|from, name| {
        is_own = OWN_VOLUMES.contains(&&*name) && from.peek() == Some(b'{');
        if is_own { None } else { from.jump().map(drop) }
    });
    is_own
}

fn copy(from: &mut Cursor<'_>, out: &mut String, is_kept: bool) -> Option<()> {
    from.jump().map(|text| out.extend(is_kept.then_some(text)))
}

/// Copies the fields of which `each` writes the value.
fn object<'j>(
    from: &mut Cursor<'j>,
    out: &mut String,
    mut each: impl FnMut(&mut Cursor<'j>, &str, &mut String) -> Option<()>,
) -> Option<()> {
    out.push('{');
    let start = out.len();
    from.fields(|from, name| if from.null() { Some(()) } else { part(out, start, &["\"", &name, "\":"], |out| each(from, &name, out)) })?;
    out.push('}');
    Some(())
}

/// Copies the items that `each` writes.
fn list<'j>(from: &mut Cursor<'j>, out: &mut String, mut each: impl FnMut(&mut Cursor<'j>, &mut String) -> Option<()>) -> Option<()> {
    out.push('[');
    let start = out.len();
    from.items(|from| part(out, start, &[], |out| each(from, out)))?;
    out.push(']');
    Some(())
}

/// What comes before a value is taken back if none follows.
fn part(out: &mut String, start: usize, head: &[&str], value: impl FnOnce(&mut String) -> Option<()>) -> Option<()> {
    let before = out.len();
    out.extend((before > start).then_some(",").into_iter().chain(head.iter().copied()));
    let empty = out.len();
    value(out)?;
    if out.len() == empty {
        out.truncate(before);
    }
    Some(())
}
