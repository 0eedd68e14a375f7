//! Replays the requests that `tests/upgrade/pin-exchanges` has recorded from a release, and
//! compares the answers. The file's first line sets up the cluster, and each other is a [`Step`].

use std::collections::BTreeMap;
use std::fs;

use regex::Regex;
use serde::Deserialize;
use serde_json::{Value, json};

use super::pattern::mismatches;
use crate::support::harness::{DEADLINE, DevCluster};
use crate::support::wait;

const EXCEPTIONS: &str = include_str!("../../../data/pin-exceptions.txt");

#[derive(Deserialize)]
struct Setup {
    credentials: Value,
    flags: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Step {
    name: String,
    #[serde(default)]
    request: Value,
    /// The response is a stream, which replaces the previous one.
    #[serde(default)]
    opens: bool,
    /// The request reads a state that the cluster reaches in the background.
    #[serde(default)]
    waits: bool,
    /// In place of a request, takes the stream's first event that has a value at a JSON pointer.
    event: Option<(String, Value)>,
    /// JSON pointers into the answer. From this answer on, `${NAME}` stands for their values.
    #[serde(default)]
    bind: BTreeMap<String, String>,
    /// The pattern of the status, the headers and the body.
    answer: Value,
}

/// A stream of JSON lines or RecordIO.
struct Stream {
    response: reqwest::Response,
    received: Vec<u8>,
    unused: Vec<Value>,
}

impl Stream {
    async fn take(&mut self, pointer: &str, value: &Value) -> Value {
        loop {
            if let Some(at) = self.unused.iter().position(|it| it.pointer(pointer) == Some(value)) {
                return self.unused.remove(at);
            }
            let chunk = self.response.chunk().await.unwrap();
            self.received.extend(chunk.expect("the stream stays open"));
            // The length of a record parses as a JSON number, which no pointer selects.
            let mut values = serde_json::Deserializer::from_slice(&self.received).into_iter();
            self.unused.extend(values.by_ref().map_while(Result::<Value, _>::ok));
            let end = values.byte_offset();
            self.received.drain(..end);
        }
    }
}

/// Returns the type of each metric, and the labels of each series.
fn parse_metrics(text: &str) -> Value {
    let label = Regex::new(r#"(\w+)=""#).unwrap();
    let (mut types, mut labels) = (BTreeMap::new(), BTreeMap::<_, BTreeMap<_, _>>::new());
    for line in text.lines() {
        if let Some(declaration) = line.strip_prefix("# TYPE ") {
            types.extend(declaration.split_once(' '));
        } else if let Some((name, rest)) = line.split_once(['{', ' ']) {
            let names = label.captures_iter(rest).map(|it| (it[1].to_owned(), true));
            labels.entry(name).or_default().extend(names);
        }
    }
    json!({"types": types, "labels": labels})
}

struct Replay {
    http: reqwest::Client,
    addresses: BTreeMap<&'static str, String>,
    variables: BTreeMap<String, String>,
    stream: Option<Stream>,
}

impl Replay {
    fn substitute(&self, value: &Value) -> Value {
        let mut text = value.to_string();
        for (name, value) in &self.variables {
            text = text.replace(&format!("${{{name}}}"), value);
        }
        serde_json::from_str(&text).unwrap()
    }

    async fn send(&mut self, step: &Step) -> Value {
        let recorded = self.substitute(&step.request);
        let [to, method, path] = ["to", "method", "path"].map(|it| recorded[it].as_str().unwrap());
        let url = format!("http://{}{path}", self.addresses[to]);
        let mut request = self.http.request(method.parse().unwrap(), url);
        for (name, value) in recorded["headers"].as_object().unwrap() {
            request = request.header(name, value.as_str().unwrap());
        }
        if let Some(body) = recorded.get("body") {
            request = request.body(body.as_str().map_or_else(|| body.to_string(), str::to_owned));
        }
        let response = request.send().await.expect(&step.name);
        let mut answer = json!({"status": response.status().as_u16(), "headers": {}});
        for (name, value) in response.headers() {
            // Parameters, such as the charset, are not pinned.
            answer["headers"][name.as_str()] = json!(value.to_str().unwrap().split(';').next());
        }
        if step.opens && response.status().is_success() {
            self.stream = Some(Stream { response, received: Vec::new(), unused: Vec::new() });
            return answer;
        }
        let text = response.text().await.expect(&step.name);
        if path == "/metrics" {
            answer["metrics"] = parse_metrics(&text);
        } else if answer["headers"]["content-type"] == "application/json" && !text.is_empty() {
            answer["body"] = serde_json::from_str(&text).expect(&step.name);
        } else {
            answer["body"] = json!(text);
        }
        answer
    }

    fn compare(&mut self, step: &Step, answer: &Value) -> Result<(), String> {
        for (name, pointer) in &step.bind {
            let value = answer.pointer(pointer).and_then(Value::as_str);
            let value = value.ok_or_else(|| format!("{pointer} is missing in {answer}"))?;
            self.variables.insert(name.clone(), value.to_owned());
        }
        let (before, now) = (&step.answer["status"], &answer["status"]);
        if before != now {
            return Err(format!("the status was {before}, and is {now}: {}", answer["body"]));
        }
        let found = mismatches("", &self.substitute(&step.answer), answer);
        if found.is_empty() { Ok(()) } else { Err(found.join("; ")) }
    }

    async fn run(&mut self, step: &Step, is_accepted: bool) -> Result<(), String> {
        if let Some((pointer, value)) = &step.event {
            let stream = self.stream.as_mut().unwrap();
            let event = tokio::time::timeout(DEADLINE, stream.take(pointer, value)).await;
            let event = event.map_err(|_| format!("not among {}", json!(stream.unused)))?;
            return self.compare(step, &json!({"body": event}));
        }
        let outcome = wait::until("the release's answer", DEADLINE, async || {
            let answer = self.send(step).await;
            match answer["status"].as_u64().unwrap() {
                // A busy master has executed nothing, and asks for the request again.
                503 => Err(answer.to_string()),
                200..300 if is_accepted => Ok(Ok(())),
                _ if is_accepted => Ok(Err(format!("is listed as accepted, but got {answer}"))),
                _ if step.waits => self.compare(step, &answer).map(Ok),
                _ => Ok(self.compare(step, &answer)),
            }
        });
        outcome.await.map_err(|error| format!("{error:#}"))?
    }
}

async fn replay(release: &str) {
    let file = format!("release-{release}/exchanges.jsonl");
    let text = fs::read_to_string(format!("{}/tests/data/{file}", env!("CARGO_MANIFEST_DIR")));
    let text = text.unwrap();
    let (setup, steps) = text.split_once('\n').unwrap();
    let mut setup: Setup = serde_json::from_str(setup).unwrap();
    let credentials = tempfile::NamedTempFile::new().unwrap();
    fs::write(&credentials, setup.credentials.to_string()).unwrap();
    setup.flags.push(format!("--master-flag=credentials={}", credentials.path().display()));
    let flags: Vec<&str> = setup.flags.iter().map(String::as_str).collect();
    let dev = DevCluster::start_with(1, 2, &flags);
    // This waits for the newest feature level.
    dev.last_log_index().await;

    let agent = format!("127.0.0.1:{}", dev.read("/slaves").await["slaves"][0]["port"]);
    // Without idle connections, no request meets one that the server is closing.
    let http = reqwest::Client::builder().no_proxy().pool_max_idle_per_host(0);
    let http = http.redirect(reqwest::redirect::Policy::none()).read_timeout(DEADLINE);
    let mut replay = Replay {
        http: http.build().unwrap(),
        addresses: [("master", dev.leader_address().await), ("agent", agent)].into(),
        variables: BTreeMap::new(),
        stream: None,
    };
    for line in steps.lines() {
        let step: Step = serde_json::from_str(line).unwrap();
        let is_accepted = EXCEPTIONS.contains(&format!("\naccepted | {file} | {} | ", step.name));
        // Later steps depend on this one, so the first difference ends the test.
        if let Err(error) = replay.run(&step, is_accepted).await {
            panic!("{file}, step '{}': {error}\nSee docs/develop/compatibility.md", step.name);
        }
    }
}

#[tokio::test]
async fn answers_the_requests_of_release_ff94c85b() {
    replay("ff94c85b").await;
}

#[tokio::test]
async fn answers_the_requests_of_release_0bda1998() {
    replay("0bda1998").await;
}
