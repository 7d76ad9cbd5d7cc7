//! `kubectl run`: a pod with one container, in the background or to talk to.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use http::Method;
use kinds::patch;
use serde_json::{Map, Value, json};

use crate::changes::{self, DRY_RUN, DryRun};
use crate::chosen;
use crate::command::{Call, Command, Completes};
use crate::commands::attach::Attachment;
use crate::failure::{Ended, is_not_found, words};
use crate::fields::Fields;
use crate::flags::{Flag, Given};
use crate::output::{self, say};
use crate::remote::DETACH_KEYS;
use crate::resources::Resource;
use crate::session::Session;
use crate::{pods, typed, watch};

pub static RUN: Command = Command {
    name: "run",
    about: "Run a particular image on the cluster",
    long: "Create a pod that runs an image.",
    examples: "# A web server in the background\nkubectl run web --image=nginx --port=80\n\n# A shell that leaves nothing behind\nkubectl run -it --rm sh --image=busybox --restart=Never",
    usage: "NAME --image=image [--env=\"key=value\"] [--port=port] [--dry-run=server|client] [--overrides=inline-json] [--command] -- [COMMAND] [args...]",
    flags: &[FLAGS, OVERRIDES, output::FLAGS],
    completes: Completes::Nothing,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

const UNUSED: &str = "because it is not used by this command. It will be removed in version 1.29.";

const FLAGS: &[Flag] = &[
    Flag::each("annotations", "Annotations of the pod, as key=value"),
    Flag::switch(
        "attach",
        "Wait until the pod runs and attach to it; the default with -i. With --restart=Never the exit code is the container's",
    ),
    Flag::text("cascade", "Has no effect")
        .default("background")
        .alone("background")
        .deprecated("because it is not relevant for this command. It will be removed in version 1.29."),
    Flag::switch("command", "The arguments are the container's command, not the arguments of the image's own"),
    DETACH_KEYS,
    DRY_RUN,
    changes::RECORD,
    Flag::each("env", "A variable of the container's environment, as NAME=value"),
    Flag::switch("expose", "Also create a service for the pod; needs --port"),
    changes::manager("kubectl-run"),
    Flag::switch("force", "Has no effect").deprecated(UNUSED),
    Flag::number("grace-period", "-1", "Has no effect").deprecated(UNUSED),
    Flag::text("image", "The image of the container"),
    Flag::text("image-pull-policy", "When to pull the image: Always, IfNotPresent or Never"),
    Flag::text("labels", "Labels of the pod, comma-separated").short('l'),
    Flag::switch("leave-stdin-open", "Keep standard input open after the first session"),
    pods::TIMEOUT,
    Flag::text("port", "The port that the container serves"),
    Flag::switch("privileged", "Run the container in privileged mode"),
    Flag::switch("quiet", "Only print what the container prints").short('q'),
    Flag::text("restart", "Restart policy: Always, OnFailure or Never").default("Always"),
    Flag::switch("rm", "Delete the pod when the session has ended"),
    changes::SAVE_CONFIG,
    Flag::switch("stdin", "Keep the container's standard input open").short('i'),
    Flag::time("timeout", "0s", "Has no effect").deprecated(UNUSED),
    Flag::switch("tty", "Give the container a terminal").short('t'),
    Flag::switch("wait", "Has no effect").deprecated(UNUSED),
];

/// What commands take that make an object which people may change before it is created.
pub const OVERRIDES: &[Flag] = &[
    Flag::text("override-type", "Patch type of --overrides: json, merge or strategic").default("merge"),
    Flag::text("overrides", "A patch in JSON for the object"),
];

async fn run(call: Call) -> Result<()> {
    let given = &call.given;
    let dry_run = DryRun::of(given)?;
    let is_attached = given.on("attach") || (!given.has("attach") && given.on("stdin"));
    check(&call, dry_run, is_attached)?;
    let name = given.arguments[0].as_str();
    let mut pod = overridden(given, pod(given, name)?, "io.k8s.api.core.v1.Pod")?;
    changes::record(&call, &mut pod);
    let session = call.session().await?;
    let pod = create(session, given, &chosen::pods(), pod, dry_run).await?;
    let exposed = if given.on("expose") { expose(session, given, name, dry_run).await.map(Some) } else { Ok(None) };
    if !is_attached {
        typed::print(given, &pod, "created", dry_run)?;
        return exposed.map(drop);
    }
    let service = exposed.unwrap_or_else(|error| {
        notice!("{}", words(&error));
        None
    });
    let result = talk(session, given, &pod).await;
    if given.on("rm") {
        remove(session, &chosen::pods(), &pod, given.on("quiet")).await;
        if let Some(service) = service {
            remove(session, &services(), &service, given.on("quiet")).await;
        }
    }
    let (code, why) = result?;
    if code == 0 {
        return Ok(());
    }
    notice!("{why}");
    Err(Ended(code).into())
}

fn services() -> Resource {
    chosen::core("Service", "services", true)
}

/// Creates the pod's service, and says so.
async fn expose(session: &Session, given: &Given, name: &str, dry_run: DryRun) -> Result<Value> {
    let service = create(session, given, &services(), service(given, name)?, dry_run).await?;
    typed::print(given, &service, "created", dry_run)?;
    if given.text("output") == "yaml" {
        say("---");
    }
    Ok(service)
}

fn check(call: &Call, dry_run: DryRun, is_attached: bool) -> Result<()> {
    let given = &call.given;
    if !given.has("image") {
        return Err(anyhow!("required flag(s) \"image\" not set"));
    }
    if given.arguments.is_empty() || given.before_dashes == Some(0) {
        return Err(call.misuse("NAME is required for run"));
    }
    let image = given.text("image");
    if image.is_empty() {
        return Err(anyhow!("--image is required"));
    }
    check_image(image).map_err(|error| anyhow!("Invalid image name {image:?}: {error}"))?;
    let (restart, pull) = (given.text("restart"), given.text("image-pull-policy"));
    let restart_words = format!("invalid restart policy: {restart}, valid values are: Always, OnFailure, Never");
    let pull_words = format!("invalid image pull policy: {pull}, valid values are: Always, IfNotPresent, Never");
    for (is_wrong, words) in [
        (given.on("tty") && !given.on("stdin"), "-i/--stdin is required for containers with -t/--tty=true"),
        (given.on("expose") && given.text("port").is_empty(), "--port must be set when exposing a service"),
        (!["", "Always", "OnFailure", "Never"].contains(&restart), restart_words.as_str()),
        (!is_attached && given.on("rm"), "--rm should only be used for attached containers"),
        (
            is_attached && dry_run != DryRun::No,
            "--dry-run=[server|client] can't be used with attached containers options (--attach, --stdin, or --tty)",
        ),
        (!["", "Always", "IfNotPresent", "Never"].contains(&pull), pull_words.as_str()),
    ] {
        if is_wrong {
            return Err(call.misuse(words));
        }
    }
    Ok(())
}

/// Whether it can be an image: a name of parts in small letters, perhaps with a host before them, a tag and a digest after.
pub fn check_image(image: &str) -> Result<()> {
    let (name, digest) = image.split_once('@').map_or((image, None), |(name, digest)| (name, Some(digest)));
    let slash = name.rfind('/').map_or(0, |at| at + 1);
    let (name, tag) = match name[slash..].split_once(':') {
        Some((last, tag)) => (&name[..slash + last.len()], Some(tag)),
        None => (name, None),
    };
    let is_word = |text: &str, more: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || more.contains(c));
    let parts: Vec<&str> = name.split('/').collect();
    let is_part = |(at, part): (usize, &&str)| {
        let is_host =
            at == 0 && parts.len() > 1 && (part.contains(['.', ':']) || *part == "localhost" || part.chars().any(char::is_uppercase));
        if is_host {
            return is_word(part, ".-:[]");
        }
        let ends = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
        is_word(part, "._-") && !part.chars().any(char::is_uppercase) && ends(part.chars().next()) && ends(part.chars().last())
    };
    let is_good = parts.iter().enumerate().all(is_part)
        && tag.is_none_or(|tag| tag.len() <= 128 && is_word(tag, "_.-") && !tag.starts_with(['.', '-']))
        && digest.is_none_or(|digest| {
            digest.split_once(':').is_some_and(|(kind, hex)| is_word(kind, "+.-_") && hex.len() >= 32 && is_word(hex, ""))
        });
    if is_good { Ok(()) } else { Err(anyhow!("invalid reference format")) }
}

/// `a=b,c=d`.
pub fn parse_labels(text: &str) -> Result<Map<String, Value>> {
    let mut labels = Map::new();
    for word in text.split(',').filter(|_| !text.is_empty()) {
        match word.split('=').collect::<Vec<_>>().as_slice() {
            ["", _] => return Err(anyhow!("unexpected empty label key")),
            [name, value] => _ = labels.insert((*name).to_owned(), (*value).into()),
            _ => return Err(anyhow!("unexpected label spec: {word}")),
        }
    }
    Ok(labels)
}

fn labels(given: &Given, name: &str) -> Result<Map<String, Value>> {
    match given.text("labels") {
        "" => parse_labels(&format!("run={name}")),
        labels => parse_labels(labels),
    }
}

fn pod(given: &Given, name: &str) -> Result<Value> {
    let mut container = json!({"name": name, "image": given.text("image"), "resources": {}});
    let words = &given.arguments[1..];
    if !words.is_empty() {
        container[if given.on("command") { "command" } else { "args" }] = json!(words);
    }
    if given.has("env") {
        container["env"] = variables(given.list("env"))?;
    }
    for (flag, field) in [("stdin", "stdin"), ("tty", "tty")] {
        if given.on(flag) {
            container[field] = true.into();
        }
    }
    if given.on("stdin") && !given.on("leave-stdin-open") {
        container["stdinOnce"] = true.into();
    }
    if let Some(policy) = given.some("image-pull-policy") {
        container["imagePullPolicy"] = policy.into();
    }
    if given.on("privileged") {
        container["securityContext"] = json!({"privileged": true});
    }
    if let Some(port) = given.some("port") {
        container["ports"] = json!([{"containerPort": number(port)?}]);
    }
    let restart = match given.text("restart") {
        "" if given.on("stdin") => "OnFailure",
        "" => "Always",
        policy => policy,
    };
    let mut metadata = json!({"name": name, "labels": labels(given, name)?});
    if given.has("annotations") {
        metadata["annotations"] = annotations(given.list("annotations"))?.into();
    }
    Ok(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": {},
        "spec": {"containers": [container], "restartPolicy": restart, "dnsPolicy": "ClusterFirst"}}))
}

fn annotations(all: &[String]) -> Result<Map<String, Value>> {
    let pair = |text: &String| match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.into())),
        _ => Err(anyhow!("unexpected annotation: {text}")),
    };
    all.iter().map(pair).collect()
}

/// As Go's `strconv.Atoi` reads it.
pub fn number(text: &str) -> Result<i64> {
    text.parse().map_err(|_| anyhow!("strconv.Atoi: parsing {text:?}: invalid syntax"))
}

/// The environment of a container from `NAME=value`.
pub fn variables(all: &[String]) -> Result<Value> {
    let variable = |text: &String| match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok(json!({"name": name, "value": value})),
        _ => Err(anyhow!("invalid env: {text}")),
    };
    Ok(Value::Array(all.iter().map(variable).collect::<Result<_>>()?))
}

fn service(given: &Given, name: &str) -> Result<Value> {
    let (labels, port) = (labels(given, name)?, number(given.text("port"))?);
    let mut metadata = json!({"name": name});
    if given.has("labels") {
        metadata["labels"] = labels.clone().into();
    }
    Ok(json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "status": {"loadBalancer": {}},
        "spec": {"selector": labels, "ports": [{"port": port, "protocol": "TCP", "targetPort": port}]}}))
}

/// The object as `--overrides` changes it.
pub fn overridden(given: &Given, object: Value, schema: &str) -> Result<Value> {
    let Some(text) = given.some("overrides") else { return Ok(object) };
    let changed = match given.text("override-type") {
        "merge" => patch::json_merge(&object, text.as_bytes())?,
        "json" => patch::json_patch(&object, text.as_bytes())?,
        "strategic" => patch::strategic_merge(&object, &serde_json::from_str(text).context("error parsing --overrides")?, schema)?,
        other => return Err(anyhow!("invalid override type: {other}")),
    };
    if !changed["metadata"].is_object() {
        return Err(anyhow!("--overrides must leave an object with metadata"));
    }
    Ok(changed)
}

async fn create(session: &Session, given: &Given, resource: &Resource, mut object: Value, dry_run: DryRun) -> Result<Value> {
    typed::complete(&mut object);
    if dry_run == DryRun::Client {
        if session.namespace_is_given {
            object["metadata"]["namespace"] = session.namespace.clone().into();
        }
        return Ok(object);
    }
    if given.on("save-config") {
        typed::save(&mut object);
    }
    changes::create(session, resource, object, given.text("field-manager"), dry_run).await
}

/// Waits for the pod and talks to it. Gives back its exit code where that is asked for, with the words for it.
async fn talk(session: &Session, given: &Given, pod: &Value) -> Result<(u8, String)> {
    let (namespace, name) = (pod.text("metadata.namespace"), pod.text("metadata.name"));
    let running = wait(session, pod, given.time("pod-running-timeout"), |pod| is_over(pod) || is_ready(pod)).await?;
    if is_over(&running) {
        print_logs(session, &running, "", 0).await?;
    } else {
        // Its first words are over when one attaches. An error will come again there.
        let shown = print_logs(session, &running, "", 0).await.unwrap_or_default();
        let attachment = Attachment {
            pod: &running,
            container: "",
            stdin: given.on("stdin"),
            tty: given.on("tty"),
            quiet: given.on("quiet"),
            keys: given.text("detach-keys"),
        };
        if let Err(error) = attachment.run(session).await {
            notice!("warning: couldn't attach to pod/{name}, falling back to streaming logs: {error:#}");
            print_logs(session, &running, "", shown).await?;
        }
    }
    let policy = running.text("spec.restartPolicy");
    if given.on("leave-stdin-open") || policy == "Always" {
        return Ok((0, String::new()));
    }
    // With OnFailure, a failing container restarts forever. With Never, it may still be running if attaching failed.
    let limit = if policy == "Never" { Duration::ZERO } else { given.time("pod-running-timeout") };
    let done = wait(session, pod, limit, is_over).await?;
    if done["status"]["phase"] == "Succeeded" {
        return Ok((0, String::new()));
    }
    let end = done["status"]["containerStatuses"][0].at("state.terminated");
    match end.number("exitCode") {
        0 => Err(anyhow!("pod {namespace}/{name} failed with unknown exit code")),
        code => {
            let words = format!("pod {namespace}/{name} terminated ({})\n{}", end.text("reason"), end.text("message"));
            Ok((code.to_le_bytes()[0], words.trim_end_matches('\n').to_owned()))
        }
    }
}

fn is_over(pod: &Value) -> bool {
    ["Succeeded", "Failed"].contains(&pod.text("status.phase"))
}

fn is_ready(pod: &Value) -> bool {
    pod["status"]["phase"] == "Running" && pod.list("status.conditions").iter().any(|one| one["type"] == "Ready" && one["status"] == "True")
}

async fn wait(session: &Session, pod: &Value, limit: Duration, is_it: impl Fn(&Value) -> bool + Sync) -> Result<Value> {
    let name = pod.text("metadata.name");
    let (path, query) = (chosen::pods().path(pod.text("metadata.namespace")), format!("fieldSelector=metadata.name%3D{name}"));
    watch::until(session, &path, &query, limit, &mut |event, pod| match event {
        "DELETED" => Err(anyhow!("pods \"\" not found")),
        _ => Ok(is_it(pod).then(|| pod.clone())),
    })
    .await
}

/// What a container has printed; the default one where none is named. `shown`: so many bytes of it are on the screen already. Returns how many are now.
pub async fn print_logs(session: &Session, pod: &Value, container: &str, shown: usize) -> Result<usize> {
    let container = pods::container(pod, container, true)?.text("name");
    let path = chosen::pods().object_path(pod.text("metadata.namespace"), pod.text("metadata.name"));
    let log =
        session.send(Method::GET, &format!("{path}/log?container={container}"), "application/json, */*", "", bytes::Bytes::new()).await?;
    output::write_bytes(log.get(shown..).unwrap_or_default());
    Ok(log.len().max(shown))
}

/// Deletes what a session leaves behind. That it cannot be deleted is only told: scripts ask for the end of the session.
async fn remove(session: &Session, resource: &Resource, object: &Value, quiet: bool) {
    let (namespace, name) = (object.text("metadata.namespace"), object.text("metadata.name"));
    let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"});
    match session.json(Method::DELETE, &resource.object_path(namespace, name), options).await {
        Err(error) if is_not_found(&error) => {}
        Err(error) => notice!("warning: {} {name:?} could not be deleted: {error:#}", resource.singular),
        Ok(_) if quiet => {}
        Ok(_) => say(&format!("{} {name:?} deleted from {namespace} namespace", resource.singular)),
    }
}

#[cfg(test)]
mod tests {
    use client::script::Script;

    use super::*;

    #[test]
    fn images() {
        for image in ["busybox", "a/b:1.2_x", "host:5000/a/b-c:1", "localhost/a", "x.io/a@sha256:0123456789abcdef0123456789abcdef", "a__b"]
        {
            assert!(check_image(image).is_ok(), "{image}");
        }
        for image in ["", "a b", "A", "a:", "a:b:c", "-a", "a@x", "a//b", "a:.b"] {
            assert!(check_image(image).is_err(), "{image}");
        }
    }

    #[test]
    fn pods_from_flags() {
        let line = "x --image=i --port=80 --env=A=b,c --labels=k=v --restart=Never -i -- a b";
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let given = Given::read(&words, FLAGS.iter().chain(OVERRIDES).collect()).unwrap();
        let wanted = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "labels": {"k": "v"}}, "status": {}, "spec": {
            "restartPolicy": "Never", "dnsPolicy": "ClusterFirst", "containers": [{"name": "x", "image": "i", "args": ["a", "b"], "resources": {},
                "stdin": true, "stdinOnce": true, "env": [{"name": "A", "value": "b,c"}], "ports": [{"containerPort": 80}]}]}});
        assert_eq!(pod(&given, "x").unwrap(), wanted);
    }

    #[tokio::test(start_paused = true)]
    async fn a_container_that_keeps_failing_times_out() {
        let pod = json!({"kind": "Pod", "apiVersion": "v1", "metadata": {"namespace": "default", "name": "x", "uid": "1"},
            "spec": {"restartPolicy": "OnFailure", "containers": [{"name": "x"}]},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
        let list = json!({"metadata": {"resourceVersion": "1"}, "items": [pod]}).to_string();
        let script = Script::new([pod.to_string()].into_iter().chain(vec![list; 6]));
        let session = Call::scripted(&RUN, "x --image=i --attach --restart=OnFailure --pod-running-timeout=5s", &script);
        let error = tokio::time::timeout(Duration::from_secs(60), session).await.unwrap().unwrap_err();
        assert!(error.to_string().contains("timed out"), "{error:#}");
    }

    #[tokio::test]
    async fn the_code_of_a_session_is_told_whatever_becomes_of_its_pod() {
        let pod = json!({"kind": "Pod", "apiVersion": "v1", "metadata": {"namespace": "default", "name": "x", "uid": "1"},
            "spec": {"restartPolicy": "Never", "containers": [{"name": "x"}]},
            "status": {"phase": "Failed", "containerStatuses": [{"state": {"terminated": {"exitCode": 3}}}]}});
        let list = json!({"metadata": {"resourceVersion": "1"}, "items": [pod]}).to_string();
        let session = [list.clone(), "said\n".to_owned(), list];
        // The second request makes the service, where one is wanted, and the last one deletes the pod. Both fail.
        for (flags, service) in [("", None), ("--expose --port=80", Some("no".to_owned()))] {
            let answers: Vec<String> =
                [pod.to_string()].into_iter().chain(service).chain(session.clone()).chain(["no".to_owned()]).collect();
            let script = Script::new(answers.clone());
            answers.iter().enumerate().filter(|(_, answer)| *answer == "no").for_each(|(index, _)| script.code(index, 500));
            let line = format!("x --image=i --attach --rm --restart=Never {flags}");
            let error = Call::scripted(&RUN, &line, &script).await.unwrap_err();
            assert_eq!(error.downcast_ref::<Ended>().map(|ended| ended.0), Some(3), "{error:#}");
            let asked = script.requests();
            assert_eq!(asked.len(), answers.len());
            assert!(asked.last().unwrap().starts_with("DELETE /api/v1/namespaces/default/pods/x "), "{asked:?}");
        }
    }
}
