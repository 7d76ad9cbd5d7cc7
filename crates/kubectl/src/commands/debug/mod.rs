//! `kubectl debug`: another container in a pod, a copy of a pod, a pod on a node.

mod attach;
mod make;
mod profiles;

use anyhow::{Result, anyhow};
use serde_json::{Value, json};

use self::make::Plan;
use crate::chosen::{self, Chosen, Found};
use crate::command::{Call, Command, Completes};
use crate::commands::run::check_image;
use crate::failure::together;
use crate::fields::Fields;
use crate::flags::{Flag, Given};
use crate::output::{self, say};
use crate::parse;
use crate::session::Session;
use crate::{changes, files};

pub static DEBUG: Command = Command {
    name: "debug",
    about: "Create debugging sessions for troubleshooting workloads and nodes",
    long: "Debug with an ephemeral container, a modified copy of a pod, or a pod in a node's host namespaces.",
    examples: "# A shell beside the containers of a pod\nkubectl debug -it web-0 --image=busybox --target=app\n\n# A copy of it with another image\nkubectl debug web-0 \
               --copy-to=try --set-image=app=app:debug\n\n# A node, whose files are in /host\nkubectl debug -it node/node-1 --image=busybox",
    usage: "(POD | TYPE[[.VERSION].GROUP]/NAME) [ -- COMMAND [args...] ]",
    flags: &[FLAGS],
    completes: Completes::Names(&["pods"]),
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

const FLAGS: &[Flag] = &[
    Flag::switch("arguments-only", "What follows -- are arguments of the image's own command"),
    Flag::switch("attach", "Wait for the container and attach to it; the default with -i"),
    Flag::text("container", "The name of the new container, or of the one in the copy that is changed").short('c'),
    Flag::text("copy-to", "Make a copy of the pod, with this name"),
    Flag::text("custom", "File with a partial container spec that customizes the profile"),
    Flag::list("env", "Variables of the container's environment, as NAME=value"),
    files::FLAGS[0],
    Flag::text("image", "The image of the container"),
    Flag::text("image-pull-policy", "When to pull the image: Always, IfNotPresent or Never"),
    Flag::switch("keep-annotations", "The copy has the pod's annotations"),
    Flag::switch("keep-init-containers", "The copy has the pod's init containers").default("true"),
    Flag::switch("keep-labels", "The copy has the pod's labels"),
    Flag::switch("keep-liveness", "The copy has the pod's liveness probes"),
    Flag::switch("keep-readiness", "The copy has the pod's readiness probes"),
    Flag::switch("keep-startup", "The copy has the pod's startup probes"),
    Flag::text("profile", "Debugging profile: general, baseline, restricted, netadmin or sysadmin").default("general"),
    Flag::switch("quiet", "Only print what the container prints").short('q'),
    Flag::switch("replace", "Delete the pod that is copied"),
    Flag::switch("same-node", "The copy runs on the same node"),
    Flag::list("set-image", "Other images for containers of the copy, as name=image; * is all"),
    Flag::switch("share-processes", "The containers of the copy see each other's processes").default("true"),
    Flag::switch("stdin", "Keep the container's standard input open").short('i'),
    Flag::text("target", "See the processes of this container"),
    Flag::switch("tty", "Give the container a terminal").short('t'),
];

async fn run(call: Call) -> Result<()> {
    let given = &call.given;
    let before = given.before_dashes.unwrap_or(given.arguments.len());
    let (names, command) = given.arguments.split_at(before);
    check(given, names, command)?;
    let custom = given.some("custom").map(custom).transpose()?;
    let plan = Plan { given, command, custom, images: pairs(given.list("set-image"))?, env: pairs(given.list("env"))? };
    let session = call.session().await?;
    let mut chosen = Chosen::default();
    chosen::from_files(session, given, &mut chosen).await?;
    for name in names {
        match chosen::one(session, &chosen::pods(), name).await {
            Ok(found) => chosen.found.push(found),
            Err(error) => chosen.errors.push(error),
        }
    }
    together(chosen.errors)?;
    for found in &chosen.found {
        let (pod, container) = start(session, &plan, found).await?;
        let attaches = if given.has("attach") { given.on("attach") } else { given.on("stdin") };
        if attaches && !container.is_empty() {
            attach::attach(session, given, &pod, &container).await?;
        }
    }
    Ok(())
}

/// `a=b` as pairs, in the order given.
fn pairs(words: &[String]) -> Result<Vec<(String, String)>> {
    let pair = |word: &String| word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    words.iter().map(|word| pair(word).ok_or_else(|| anyhow!("{word} must be formatted as key=value"))).collect()
}

fn check(given: &Given, names: &[String], command: &[String]) -> Result<()> {
    let [image, copy, container, pull] = ["image", "copy-to", "container", "image-pull-policy"].map(|flag| given.text(flag));
    let sets = !given.list("set-image").is_empty();
    let pull_words = format!("invalid image pull policy: {pull}");
    let copies = !copy.is_empty();
    for (is_wrong, words) in [
        (
            given.on("attach") && image.is_empty() && container.is_empty(),
            "you must specify --container or create a new container using --image in order to attach.",
        ),
        (copies && image.is_empty() && !sets && command.is_empty(), "you must specify --image, --set-image or command arguments."),
        (
            copies && !command.is_empty() && container.is_empty() && image.is_empty(),
            "you must specify an existing container or a new image when specifying args.",
        ),
        (!copies && given.on("replace"), "--replace may only be used with --copy-to."),
        (!copies && given.on("same-node"), "--same-node may only be used with --copy-to."),
        (!copies && sets, "--set-image may only be used with --copy-to."),
        (!copies && image.is_empty(), "you must specify --image when not using --copy-to."),
        (names.is_empty() && !given.has("filename"), "NAME or filename is required for debug"),
        (!["", "Always", "IfNotPresent", "Never"].contains(&pull), pull_words.as_str()),
        (copies && given.has("target"), "--target is incompatible with --copy-to. Use --share-processes instead."),
        (given.on("tty") && !given.on("stdin"), "-i/--stdin is required for containers with -t/--tty=true"),
    ] {
        if is_wrong {
            return Err(anyhow!("{words}"));
        }
    }
    if !image.is_empty() {
        check_image(image).map_err(|error| anyhow!("invalid image name {image:?}: {error}"))?;
    }
    for (name, image) in pairs(given.list("set-image"))? {
        check_image(&image).map_err(|error| anyhow!("invalid image name {image:?} for container {name:?}: {error}"))?;
    }
    profiles::check(given.text("profile"))
}

fn custom(path: &str) -> Result<Value> {
    let text = std::fs::read(path)
        .map_err(|error| anyhow!("must pass a container spec json file for custom profile: {}", output::open_error(path, &error)))?;
    let container = parse::one(&text).map_err(|error| anyhow!("{path} does not contain a valid container spec: {error}"))?;
    if ["name", "command", "image", "lifecycle", "volumeDevices"].iter().any(|field| container.has(field)) {
        return Err(anyhow!("name, command, image, lifecycle and volume devices are not modifiable via custom profile"));
    }
    Ok(container)
}

/// Flags that are about another kind of debugging. Upstream takes them without a word.
fn ignored(given: &Given, is_node: bool) -> Vec<&'static str> {
    const OF_PODS: &[&str] = &["copy-to", "replace", "same-node", "set-image", "target"];
    const OF_COPIES: &[&str] =
        &["keep-annotations", "keep-init-containers", "keep-labels", "keep-liveness", "keep-readiness", "keep-startup", "share-processes"];
    let (of_pods, of_copies) = (if is_node { OF_PODS } else { &[] }, if is_node || !given.has("copy-to") { OF_COPIES } else { &[] });
    of_pods.iter().chain(of_copies).copied().filter(|flag| given.has(flag)).collect()
}

/// Makes the container, and gives back its pod and its name; none where nothing but images changed.
async fn start(session: &Session, plan: &Plan<'_>, found: &Found) -> Result<(Value, String)> {
    let given = plan.given;
    let is_node = found.resource.kind == "Node";
    for flag in ignored(given, is_node) {
        notice!("Warning: --{flag} changes nothing {}", if is_node { "for a node" } else { "without --copy-to" });
    }
    if let Some(target) = given.some("target").filter(|_| !is_node && !given.on("quiet")) {
        say(&format!(
            "Targeting container {target:?}. If you don't see processes from this container it may be because the container runtime doesn't support this feature."
        ));
    }
    let pods = chosen::pods();
    match found.resource.kind.as_str() {
        "Node" => {
            let (pod, container) = plan.for_node(found.name())?;
            Ok((session.json(http::Method::POST, &pods.path(&session.namespace), pod).await?, container))
        }
        "Pod" if given.has("copy-to") => {
            let (pod, container) = plan.copy(&found.object)?;
            let made = session.json(http::Method::POST, &pods.path(found.namespace()), pod).await?;
            if given.on("replace") {
                session.json(http::Method::DELETE, &found.path(), json!({"gracePeriodSeconds": 0})).await?;
            }
            Ok((made, container))
        }
        "Pod" => {
            let container = plan.beside(&found.object)?;
            let name = container.text("name").to_owned();
            // Without the order, new ones would stand before those that are there.
            let known = found.object.list("spec.ephemeralContainers").iter().map(|container| container.text("name"));
            let order: Vec<Value> = known.chain([name.as_str()]).map(|name| json!({"name": name})).collect();
            let patch = json!({"spec": {"$setElementOrder/ephemeralContainers": order, "ephemeralContainers": [container]}});
            let path = format!("{}/ephemeralcontainers", found.path());
            let pod = changes::patch(session, &path, changes::Patch::Strategic, &patch, "", changes::DryRun::No).await?;
            Ok((pod, name))
        }
        _ => Err(anyhow!("\"{}, Kind={}\" not supported by debug", found.resource.api_version(), found.resource.kind)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_without_effect_are_known() {
        let ignored = |line: &str, is_node| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            ignored(&Given::read(&words, FLAGS.iter().collect()).unwrap(), is_node)
        };
        assert_eq!(ignored("--image=x --target=a --keep-labels", true), ["target", "keep-labels"]);
        assert_eq!(ignored("--image=x --target=a --keep-labels", false), ["keep-labels"]);
        assert_eq!(ignored("--copy-to=x --keep-labels --share-processes", false), Vec::<&str>::new());
    }
}
