//! Runs the allocator's golden scripts. A script takes the leader's role: it describes agents and
//! frameworks, and decides the outcome of each offer.
//!
//! ```text
//! settings [min=ALTERNATIVES] [region=NAME] [whitelist=HOSTS] [gpus=all] [unfair=KINDS]
//! agent A LIST [host=H] [region=R] [zone=Z] [attributes=NAME:TEXT,…] [flat]
//! total A LIST [unconfirmed=LIST]      sets the agent's total
//! use A F ROLE LIST|none               sets the usage of one framework's tasks
//! on A · off A · remove A              activates, deactivates or removes an agent
//! framework F ROLES [suppressed=ROLES] [can=CAPABILITIES] [min=ROLE=ALTERNATIVES]
//!     [want=ROLE=GROUPS]
//! come F · go F · end F                connects, disconnects or removes a framework
//! revive F [ROLES] · suppress F [ROLES]
//! run [SECONDS]                        advances time, allocates and numbers the offers
//! decline O [refuse=SECONDS]           returns an offer with a filter, 5 s by default
//! release O                            returns an offer without a filter
//! refuse O LIST refuse=SECONDS         adds only a filter
//! quota ROLE [guarantee=…] [limit=…] · weight ROLE MILLIONTHS
//! recover N · free A · share ROLE
//! why F                                explains what each agent would offer, or why nothing
//! ```
//!
//! Every run checks that `why` predicted each of its offers. A revocable resource ends with
//! `{REV}`. GROUPS are constraints joined by `&` and groups joined by `|`: `rack`, `!rack`,
//! `rack:r1`, `rack!r1`, `rack~PATTERN`, `rack!~PATTERN`, `@host`, `@region`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use resources::cluster::attribute::{Attribute, AttributeValue};
use resources::resource::Resource;
use resources::resource::quantity::{Limits, Quantities};
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use master_leader::allocator::agents::Offered;
use master_leader::allocator::frameworks::constraints::{
    Constraint, Constraints, Pattern, Predicate, Selector,
};
use master_leader::allocator::obstacle::{Evidence, Finding, Holder};
use master_leader::allocator::types::{
    Activity, AgentProfile, AgentResources, Capabilities, FrameworkView, MinAllocatable,
    REFUSE_DEFAULT,
};
use master_leader::allocator::{Allocator, Settings};
use resources::cluster::quota::Quota;

use super::lines::notation;

#[test]
fn allocator() {
    crate::golden::run_all("allocator", || {
        let mut runner = Runner::new();
        move |line: &str| runner.line(line)
    });
}

struct Offer {
    framework_id: FrameworkId,
    role: Role,
    agent_id: AgentId,
    resources: Resources,
}

struct Runner {
    allocator: Allocator,
    now: Timestamp,
    agents: BTreeMap<String, AgentResources>,
    frameworks: BTreeSet<FrameworkId>,
    offers: Vec<Offer>,
}

struct Words<'a> {
    positional: Vec<&'a str>,
    named: BTreeMap<&'a str, &'a str>,
}

impl<'a> Words<'a> {
    fn new(line: &'a str) -> Self {
        let (mut positional, mut named) = (Vec::new(), BTreeMap::new());
        for word in line.split_whitespace() {
            // A static reservation has an equals sign too, after an `@`.
            match word.split_once('=') {
                Some((name, value)) if name.chars().all(|c| c.is_ascii_lowercase()) => {
                    named.insert(name, value);
                }
                Some(_) | None => positional.push(word),
            }
        }
        Self { positional, named }
    }
    fn seconds(&self, name: &str) -> Option<Duration> {
        self.named.get(name).map(|text| {
            let milli: f64 = text.parse::<f64>().unwrap() * 1000.0;
            Duration::from_millis(milli.to_string().parse().unwrap())
        })
    }
}

fn list(text: &str) -> Resources {
    let one = |item: &str| match item.strip_suffix("{REV}") {
        Some(plain) => {
            let resource = notation::list(plain).pop().unwrap();
            Resource { revocable: true, ..resource }
        }
        None => notation::list(item).pop().unwrap(),
    };
    text.split(';').filter(|item| !item.is_empty()).map(one).collect()
}

fn roles<C: FromIterator<Role>>(text: &str) -> C {
    let parts = text.split(',').filter(|part| !part.is_empty());
    parts.map(|part| Role::parse(part).unwrap()).collect()
}

fn minimum(text: &str) -> MinAllocatable {
    let parts = text.split('|').filter(|part| !part.is_empty());
    MinAllocatable(parts.map(|part| Quantities::parse(part).unwrap()).collect())
}

fn constraints(text: &str) -> Constraints {
    let group = |group: &str| group.split('&').map(constraint).collect();
    Constraints::try_new(text.split('|').map(group).collect()).unwrap()
}

fn constraint(text: &str) -> Constraint {
    let pattern = |text: &str| Pattern::parse(text).unwrap();
    let (name, predicate) = if let Some((name, text)) = text.split_once("!~") {
        (name, Predicate::TextNotMatches(pattern(text)))
    } else if let Some((name, text)) = text.split_once('~') {
        (name, Predicate::TextMatches(pattern(text)))
    } else if let Some(name) = text.strip_prefix('!') {
        (name, Predicate::NotExists)
    } else if let Some((name, text)) = text.split_once('!') {
        (name, Predicate::TextNotEquals(text.to_owned()))
    } else if let Some((name, text)) = text.split_once(':') {
        (name, Predicate::TextEquals(text.to_owned()))
    } else {
        (text, Predicate::Exists)
    };
    let selector = match name {
        "@host" => Selector::Hostname,
        "@region" => Selector::Region,
        name => Selector::Attribute(name.to_owned()),
    };
    Constraint { selector, predicate }
}

fn per_role<T>(words: &Words<'_>, name: &str, parse: impl Fn(&str) -> T) -> BTreeMap<Role, T> {
    let given = words.named.get(name).map(|text| text.split_once('=').unwrap());
    given.map(|(role, text)| (Role::parse(role).unwrap(), parse(text))).into_iter().collect()
}

impl Runner {
    fn new() -> Self {
        Self {
            allocator: Allocator::new(Settings::default()),
            now: Timestamp::default(),
            agents: BTreeMap::new(),
            frameworks: BTreeSet::new(),
            offers: Vec::new(),
        }
    }

    fn line(&mut self, text: &str) -> Vec<String> {
        let words = Words::new(text);
        match words.positional[0] {
            "settings" => self.settings(&words),
            "agent" | "total" | "use" | "on" | "off" | "remove" => self.agent(&words),
            "framework" | "come" | "go" | "end" => self.framework(&words),
            "revive" | "suppress" => return self.revive_or_suppress(&words),
            "run" => return self.run(&words),
            "why" => {
                let framework_id = FrameworkId::parse(words.positional[1]).unwrap();
                return self.explain(&framework_id).iter().map(line).collect();
            }
            "decline" | "release" | "refuse" => self.return_offer(&words),
            "quota" => {
                let text = |name| words.named.get(name).copied().unwrap_or("");
                let quota = Quota {
                    guarantees: Quantities::parse(text("guarantee")).unwrap(),
                    limits: Limits::parse(text("limit")).unwrap(),
                };
                self.allocator.set_quota(&Role::parse(words.positional[1]).unwrap(), &quota);
            }
            "weight" => {
                let weight = words.positional[2].parse().unwrap();
                self.allocator.set_weight(&Role::parse(words.positional[1]).unwrap(), Some(weight));
            }
            "recover" => self.allocator.recover(words.positional[1].parse().unwrap(), self.now),
            "free" => {
                let agent_id = AgentId::parse(words.positional[1]).unwrap();
                return vec![format!("free {}", self.allocator.free(&agent_id))];
            }
            "share" => {
                let role = Role::parse(words.positional[1]).unwrap();
                let (part, total) = self.allocator.dominant_share(&role).unwrap();
                return vec![format!("share {part}/{total}")];
            }
            other => panic!("no such line: {other}"),
        }
        Vec::new()
    }

    fn settings(&mut self, words: &Words<'_>) {
        let names = |text: &&str| text.split(',').map(str::to_owned).collect();
        let defaults = Settings::default();
        self.allocator = Allocator::new(Settings {
            min_allocatable: words
                .named
                .get("min")
                .map_or(defaults.min_allocatable.clone(), |m| minimum(m)),
            filter_gpu_resources: words.named.get("gpus") != Some(&"all"),
            region: words.named.get("region").map(|name| (*name).to_owned()),
            whitelist: words.named.get("whitelist").map(names),
            excluded_from_fairness: words.named.get("unfair").map(names).unwrap_or_default(),
            ..defaults
        });
    }

    fn agent(&mut self, words: &Words<'_>) {
        let name = words.positional[1];
        let agent_id = AgentId::parse(name).unwrap();
        let resources = self.agents.entry(name.to_owned()).or_default();
        match words.positional[0] {
            "agent" => {
                let text = |key| words.named.get(key).map(|text| (*text).to_owned());
                let attribute = |pair: &str| {
                    let (name, text) = pair.split_once(':').unwrap();
                    let value = AttributeValue::Text(text.to_owned());
                    Attribute { name: name.to_owned(), value }
                };
                let attributes = words.named.get("attributes");
                let profile = AgentProfile {
                    hostname: text("host").map_or_else(|| name.into(), Into::into),
                    attributes: attributes
                        .map(|text| text.split(',').map(attribute).collect())
                        .unwrap_or_default(),
                    region: text("region").map(Into::into),
                    zone: text("zone").map(Into::into),
                    lacks_hierarchical_role: words.positional.contains(&"flat"),
                };
                resources.total = list(words.positional[2]);
                self.allocator.agent_changed(&agent_id, profile);
                self.allocator.set_agent_activity(&agent_id, Activity::Active);
            }
            "total" => {
                resources.total = list(words.positional[2]);
                resources.unconfirmed = list(words.named.get("unconfirmed").unwrap_or(&""));
            }
            "use" => {
                let framework_id = FrameworkId::parse(words.positional[2]).unwrap();
                let key = (framework_id, Role::parse(words.positional[3]).unwrap());
                match words.positional[4] {
                    "none" => _ = resources.used.remove_mut(&key),
                    text => resources.used.insert_mut(key, list(text)),
                }
            }
            "on" => return self.allocator.set_agent_activity(&agent_id, Activity::Active),
            "off" => return self.allocator.set_agent_activity(&agent_id, Activity::Inactive),
            "remove" => return self.allocator.agent_removed(&agent_id),
            other => panic!("no such line: {other}"),
        }
        self.allocator.agent_resources(&agent_id, resources.clone());
    }

    fn framework(&mut self, words: &Words<'_>) {
        let framework_id = FrameworkId::parse(words.positional[1]).unwrap();
        match words.positional[0] {
            "framework" => {
                let has_capability = |name| {
                    words.named.get("can").is_some_and(|all| all.split(',').any(|one| one == name))
                };
                let view = FrameworkView {
                    principal: None,
                    service: words.named.get("service").map(|it| (*it).to_owned()),
                    roles: roles(words.positional[2]),
                    suppressed: roles(words.named.get("suppressed").unwrap_or(&"")),
                    capabilities: Capabilities {
                        revocable_resources: has_capability("revocable"),
                        gpu_resources: has_capability("gpus"),
                        shared_resources: has_capability("shared"),
                        reservation_refinement: has_capability("refinement"),
                        region_aware: has_capability("regions"),
                    },
                    min_allocatable: per_role(words, "min", minimum),
                    constraints: per_role(words, "want", constraints),
                };
                self.frameworks.insert(framework_id.clone());
                self.allocator.framework_changed(&framework_id, view);
                self.allocator.set_framework_activity(&framework_id, Activity::Active);
            }
            "come" => self.allocator.set_framework_activity(&framework_id, Activity::Active),
            "go" => self.allocator.set_framework_activity(&framework_id, Activity::Inactive),
            "end" => self.allocator.framework_removed(&framework_id),
            other => panic!("no such line: {other}"),
        }
    }

    fn revive_or_suppress(&mut self, words: &Words<'_>) -> Vec<String> {
        let framework_id = FrameworkId::parse(words.positional[1]).unwrap();
        let roles: Vec<Role> = roles(words.positional.get(2).unwrap_or(&""));
        let done = match words.positional[0] {
            "revive" => self.allocator.revive(&framework_id, &roles),
            _ => self.allocator.suppress(&framework_id, &roles),
        };
        done.err().map(|refusal| format!("{refusal:?}")).into_iter().collect()
    }

    fn run(&mut self, words: &Words<'_>) -> Vec<String> {
        let seconds = words.positional.get(1).map_or(1, |text| text.parse().unwrap());
        self.now = self.now + Duration::from_secs(seconds);
        let mut lines = Vec::new();
        let predicted = self.predict_offers();
        for allocation in self.allocator.allocate(self.now) {
            for part in allocation.parts {
                let key = (&allocation.framework_id, &allocation.role, &part.agent_id);
                let is_predicted =
                    predicted.iter().any(|(id, role, agent_id)| (id, role, agent_id) == key);
                assert!(is_predicted, "`explain` did not predict the offer {key:?}");
                let offer = Offer {
                    framework_id: allocation.framework_id.clone(),
                    role: allocation.role.clone(),
                    agent_id: part.agent_id,
                    resources: part.resources,
                };
                self.offers.push(offer);
                let offer = self.offers.last().unwrap();
                lines.push(format!(
                    "o{} {} in {} of {}: {}",
                    self.offers.len(),
                    offer.framework_id,
                    offer.role,
                    offer.agent_id,
                    offer.resources
                ));
            }
        }
        if lines.is_empty() {
            lines.push("no offer".to_owned());
        }
        lines
    }

    fn explain(&mut self, framework_id: &FrameworkId) -> Vec<Finding> {
        let agents: Vec<AgentId> =
            self.agents.keys().map(|name| AgentId::parse(name.as_str()).unwrap()).collect();
        self.allocator.explain(framework_id, &agents, self.now)
    }

    /// Predicts which frameworks and roles would get an offer from which agents.
    fn predict_offers(&mut self) -> Vec<(FrameworkId, Role, AgentId)> {
        let mut predicted = Vec::new();
        for framework_id in self.frameworks.clone() {
            let findings = self.explain(&framework_id).into_iter();
            let free = findings.filter(|finding| finding.obstacle.is_none());
            let keys =
                free.map(|found| (framework_id.clone(), found.role, found.agent_id.unwrap()));
            predicted.extend(keys);
        }
        predicted
    }

    fn return_offer(&mut self, words: &Words<'_>) {
        let number: usize = words.positional[1].strip_prefix('o').unwrap().parse().unwrap();
        let offer = &self.offers[number - 1];
        let refuse = words.seconds("refuse").unwrap_or(REFUSE_DEFAULT);
        let mut given = Offered {
            framework_id: &offer.framework_id,
            role: &offer.role,
            agent_id: &offer.agent_id,
            resources: &offer.resources,
        };
        match words.positional[0] {
            "decline" => self.allocator.decline(given, refuse, self.now),
            "release" => self.allocator.release(given),
            _ => {
                let part = list(words.positional[2]);
                given.resources = &part;
                self.allocator.add_filter(given, refuse, self.now);
            }
        }
    }
}

/// Formats a finding on one line.
fn line(finding: &Finding) -> String {
    let agent = finding.agent_id.as_ref().map_or("everywhere", AgentId::as_str);
    let head = format!("{agent} as {}", finding.role);
    let Some(obstacle) = finding.obstacle else {
        return format!("{head}: would get {}", finding.free);
    };
    let numbers = match &finding.evidence {
        Evidence::Nothing => String::new(),
        Evidence::Filter(left) => format!(", for {left:?}"),
        Evidence::Quota(bounds) => {
            let bound = bounds.iter().map(|bound| {
                let limit = bound.limit.map_or_else(|| "none".to_owned(), |l| l.to_string());
                format!(
                    ", {} of {}: limit {limit}, consumed {}, missing {}, open {}",
                    bound.remaining, bound.kind, bound.consumed, bound.missing, bound.headroom
                )
            });
            bound.collect()
        }
        Evidence::Resources { taken, .. } => {
            let taken = taken.iter().map(|(taker, part)| match taker {
                Holder::Tasks(id) => format!(", tasks of {id} [{part}]"),
                Holder::Offer(id) => format!(", offer to {id} [{part}]"),
                Holder::Orders => format!(", unconfirmed [{part}]"),
                Holder::Reservations => format!(", reserved [{part}]"),
            });
            taken.collect()
        }
    };
    format!("{head}: {obstacle:?}, free [{}]{numbers}", finding.free)
}
