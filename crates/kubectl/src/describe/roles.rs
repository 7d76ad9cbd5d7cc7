//! Roles, and who has them.

use std::collections::BTreeMap;

use serde_json::Value;

use super::page::Page;
use crate::fields::Fields;

pub fn role(page: &mut Page, role: &Value, _: &Value) {
    page.field(0, "Name", role.text("metadata.name"));
    page.marks(role);
    page.line(0, "PolicyRule:");
    page.table(1, "Resources\tNon-Resource URLs\tResource Names\tVerbs");
    lines(role.list("rules")).for_each(|line| page.line(1, line));
}

/// The rows of a table of rules.
pub fn lines(all: &[Value]) -> impl Iterator<Item = String> {
    rules(all).into_iter().map(|rule| {
        let (resource, address, name) = (rule.resource(), listed(rule.address), listed(rule.name));
        format!("{resource}\t{address}\t{name}\t[{}]", rule.verbs.join(" "))
    })
}

/// What may be done with one resource, one object or one path.
#[derive(Default)]
struct Rule<'a> {
    verbs: Vec<&'a str>,
    group: Option<&'a str>,
    resource: Option<&'a str>,
    name: Option<&'a str>,
    address: Option<&'a str>,
}

impl Rule<'_> {
    /// `deployments.apps/scale`.
    fn resource(&self) -> String {
        let resource = self.resource.unwrap_or_default();
        let group = self.group.filter(|group| !group.is_empty()).map_or_else(String::new, |group| format!(".{group}"));
        match resource.split_once('/') {
            Some((resource, part)) => format!("{resource}{group}/{part}"),
            None => format!("{resource}{group}"),
        }
    }

    /// Upstream sorts by the text of its type.
    fn order(&self) -> String {
        let [group, resource, name, address] = [self.group, self.resource, self.name, self.address].map(listed);
        format!("[{}],APIGroups:{group},Resources:{resource},ResourceNames:{name},NonResourceURLs:{address}", self.verbs.join(" "))
    }
}

fn listed(value: Option<&str>) -> String {
    format!("[{}]", value.unwrap_or_default())
}

/// Rules taken apart, with all verbs of the same resource together.
fn rules(all: &[Value]) -> Vec<Rule<'_>> {
    let (mut rules, mut addresses) = (BTreeMap::new(), Vec::new());
    for rule in all {
        let verbs: Vec<&str> = rule.list("verbs").iter().map(|verb| verb.text("")).collect();
        let names = rule.list("resourceNames").iter().map(Value::as_str);
        let names: Vec<Option<&str>> = if names.len() == 0 { vec![None] } else { names.collect() };
        for (group, resource) in
            rule.list("apiGroups").iter().flat_map(|group| rule.list("resources").iter().map(move |resource| (group, resource)))
        {
            for name in &names {
                let known: &mut Vec<&str> = rules.entry((group.as_str(), resource.as_str(), *name)).or_default();
                verbs.iter().for_each(|verb| {
                    if !known.contains(verb) {
                        known.push(verb)
                    }
                });
            }
        }
        for address in rule.list("nonResourceURLs") {
            addresses.extend(verbs.iter().map(|verb| Rule { verbs: vec![*verb], address: address.as_str(), ..Rule::default() }));
        }
    }
    let rules = rules.into_iter().map(|((group, resource, name), verbs)| Rule { verbs, group, resource, name, address: None });
    let mut rules: Vec<Rule<'_>> = addresses.into_iter().chain(rules).collect();
    rules.sort_by_cached_key(Rule::order);
    rules
}

pub fn binding(page: &mut Page, binding: &Value, _: &Value) {
    page.field(0, "Name", binding.text("metadata.name"));
    page.marks(binding);
    page.line(0, "Role:");
    page.field(1, "Kind", binding.text("roleRef.kind"));
    page.field(1, "Name", binding.text("roleRef.name"));
    page.line(0, "Subjects:");
    page.table(1, "Kind\tName\tNamespace");
    for subject in binding.list("subjects") {
        page.line(1, format_args!("{}\t{}\t{}", subject.text("kind"), subject.text("name"), subject.text("namespace")));
    }
}
