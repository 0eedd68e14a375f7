// Uses the web UI in Chromium. The tests share one cluster and build on each other.

import assert from "node:assert/strict";
import { once } from "node:events";
import { appendFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { userInfo } from "node:os";
import { join } from "node:path";
import { after, afterEach, test } from "node:test";

import { SECRET, TIMEOUT_MS, seedRepository, startBrowser, startCluster, until } from "./support.js";

const MARKUP = "<script>window.injected=1</script><img src=x id=injected>";

const { root, masters, agents, cli, file, leader } = await startCluster();
const browser = await startBrowser();
after(() => browser.close());

// A follower serves most tests, so that its calls to the leader are covered.
const firstLeader = await leader();
const baseURL = `http://${masters.find((master) => master !== firstLeader).http}`;
const violations = [];
afterEach(() => assert.deepEqual(violations.splice(0), []));

async function open(username, password = SECRET) {
  const httpCredentials = { username, password };
  const tab = await browser.newPage({ baseURL, httpCredentials });
  tab.setDefaultTimeout(TIMEOUT_MS);
  tab.on("pageerror", (error) => violations.push(error.message));
  tab.on("console", (message) => {
    if (/Content.Security.Policy/.test(message.text())) violations.push(message.text());
  });
  return tab;
}

const page = await open("ops");
await until("the new cluster has enabled all features", async () => {
  const server = await (await page.request.get("/api/v1/server")).json();
  return server.level === server.level_known;
});
const team = await openAsTeam("alice");
const editor = team.getByRole("textbox", { name: "Definition" });
const see = (selector, hasText, tab = page) => tab.locator(selector, { hasText }).first().waitFor();
const control = (text, tab = page) => tab.locator(`main :is(a, button):text-is("${text}")`).first();
const column = (label, tab = page) => tab.locator(`td[data-label="${label}"]`).allInnerTexts();
const reservations = (role) => cli("reservation", "list", "--field", `role=${role}`);

async function click(text, tab = page) {
  await Promise.all([tab.waitForEvent("load"), control(text, tab).click()]);
}

async function preview(values, tab = page) {
  for (const [label, value] of Object.entries(values)) {
    await tab.getByLabel(label, { exact: true }).fill(value);
  }
  await click("Preview", tab);
}

/** Chooses an action, previews it if it has inputs, confirms it and waits for the result. */
async function act(label, values, result, tab = page) {
  await click(label, tab);
  if (values) await preview(values, tab);
  assert.deepEqual(await tab.locator("#action [role=alert]").allInnerTexts(), []);
  await Promise.all([tab.waitForEvent("load"), tab.locator("button[value=confirm]").click()]);
  await see("#notices", result, tab);
}

/** Opens a page for a new principal of the role `sales`. */
async function openAsTeam(name, ...flags) {
  const { secret } = await cli("principal", "create", name, "--role", "sales", ...flags);
  const tab = await open(name, secret);
  await until("the follower knows it", async () => (await tab.request.get("/api/v1/server")).ok());
  return tab;
}

/** Like `see`, without waiting for the page's own refresh. */
function seeOnReload(selector, hasText, tab = page) {
  return until(`${selector} has ${hasText}`, async () => {
    await tab.reload();
    return tab.locator(selector, { hasText }).count();
  });
}

test("the root leads to the UI, which needs credentials and forbids framing", async () => {
  const headers = (await page.goto("/")).headers();
  assert.equal(page.url(), `${baseURL}/ui/`);
  assert.match(headers["content-security-policy"], /^default-src 'none';.*frame-ancestors 'none'/);
  assert.doesNotMatch(headers["content-security-policy"], /unsafe|\*/);
  await see(".empty", "No operations to show");
  assert.equal((await fetch(`${baseURL}/ui/volumes`)).status, 401);
});

test("a wrong value keeps the form and shows the reason", async () => {
  await page.goto("/ui/reservations");
  await click("Reserve");
  await preview({ Agent: "S0", Role: "ads", CPUs: "many", Labels: `note=${MARKUP}` });
  await see("#help-cpus", "'many' is not a number");
  await preview({ CPUs: "1", Role: "a b" });
  await see("#help-role", "invalid role");
  await preview({ CPUs: "100", Role: "ads" });
  await see("#help-cpus", "Available: cpus 4");
  assert.equal(await page.getByLabel("Agent").inputValue(), "S0");
  assert.equal(await page.getByLabel("CPUs").inputValue(), "100");
  assert.equal(await page.getByLabel("Labels").inputValue(), `note=${MARKUP}`);
});

test("reserving shows the dry run first, and repeated submissions act once", async () => {
  await preview({ CPUs: "1", Disk: "200" });
  await see("#preview .added", /cpus 1 .*role ads/);
  await see("#preview .added", "disk 200 MiB");
  assert.deepEqual(await reservations("ads"), []);
  const redirected = await page.locator("#action").evaluate((form) => {
    const body = new URLSearchParams([...new FormData(form), ["step", "confirm"]]);
    const submit = async () => (await fetch(form.action, { method: "POST", body })).redirected;
    return Promise.all([submit(), submit()]);
  });
  assert.deepEqual(redirected, [true, true]);
  await control("Reserve resources").dblclick();
  await see("#notices", "Resources reserved");
  const [{ quantities, principal }] = await reservations("ads");
  assert.deepEqual([quantities, principal], [{ cpus: 1, disk: 200 }, "ops"]);
});

test("markup in a label stays text", async () => {
  await see("td .tag", MARKUP);
  await page.getByRole("link", { name: "rsv-" }).click();
  await see(".facts .tag", MARKUP);
  assert.equal(await page.evaluate(() => window.injected), undefined);
});

test("a volume is created, resized, protected, destroyed, restored and moved", async () => {
  await act("Create volume", { "Volume id": "v1", Size: "0.0625GiB" }, "Volume created");
  // The second size needs more disk than is reserved.
  for (const size of [128, 300, 100]) {
    await act("Resize", { Size: String(size) }, "Volume resized");
    assert.equal((await cli("volume", "inspect", "v1")).size, size);
  }
  await act("Protect", null, "Volume protected");
  await see(".title .badge", "protected");
  await act("Unprotect", null, "Protection removed");

  await click("Destroy");
  await preview({});
  await page.getByLabel("to confirm").fill("v2");
  await click("Destroy volume");
  await see("[role=alert]", "Nothing was changed");
  assert.equal((await cli("volume", "inspect", "v1")).restorable_for, null);
  await page.getByLabel("to confirm").fill("v1");
  await click("Destroy volume");
  await see(".title .badge", "trash");
  await act("Restore", null, "Volume restored");
  await see(".title .badge", "ready");

  await act("Move", {}, "Move started");
  await see(".notice", "to agent S1: finished");
  await click("View the new copy");
  await see(".title .badge", "ready");
});

test("a volume on new disk is destroyed at once, and its disk unreserved", async () => {
  await page.goto("/ui/volumes");
  const values = { Agent: "S1", Role: "a/b?#", "Volume id": "x&y%", Size: "32" };
  await act("Create volume", values, "Volume created");
  await click("Destroy");
  await page.getByLabel("Delete the data").selectOption("At once");
  await preview({});
  await page.getByLabel("to confirm").fill("x&y%");
  await click("Destroy volume");
  await see("#notices", "Volume destroyed");
  await page.goto("/ui/reservations?q=a/b");
  await page.getByRole("link", { name: "rsv-" }).click();
  await act("Unreserve", {}, "Resources unreserved");
  assert.deepEqual(await reservations("a/b?#"), []);
});

test("a task's log is followed, and logs and files stay text", async () => {
  const feed = join(root, "feed");
  writeFileSync(feed, "\x1b[1;32mfirst\x1b[0m line\n");
  const service = {
    name: "feed",
    role: "db",
    instances: 1,
    command: `echo '${MARKUP}' > page.html; exec tail -f ${feed}`,
    resources: { cpus: 2.5, mem: "64MiB" },
    volumes: [{ name: "data", size: "32MiB" }],
  };
  await cli("service", "apply", "-f", file("feed.json", service), "--wait");
  await page.goto("/ui/tasks");
  await click("feed-0");
  await see("#log", "first line");
  appendFileSync(feed, `${MARKUP}\n`);
  await see("#log", MARKUP);
  assert.equal(await page.evaluate(() => window.injected), undefined);

  await click("Sandbox files");
  await click("page.html");
  await see("pre", MARKUP);
  const download = await page.request.get(await control("Download").getAttribute("href"));
  assert.match(download.headers()["content-disposition"], /^attachment/);
  assert.equal(await download.text(), `${MARKUP}\n`);
});

test("a service is restarted and scaled, and a pending instance is explained", async () => {
  await page.goto("/ui/services/feed");
  const task = await control("feed-0").getAttribute("href");
  await act("Restart", {}, "Restart started");
  await control("feed-0").and(page.locator(`:not([href="${task}"])`)).waitFor();
  await act("Scale", { Instances: "3" }, "Service scaled");
  await see("section", /Why is this pending.*too little free/s);
  await click("Why no offer?");
  await see("section", "(role db)");
  await page.goto("/ui/");
  await see(".notice", /Service feed .*of 3 healthy/);
  await click("View service");
  await see("h1", "feed");
});

const cart = () => cli("service", "inspect", "cart");
const cartIsReady = () => until("cart is ready", async () => (await cart()).state === "ready");

test("the overview leads with volumes, and ends with the viewer's services", async () => {
  const [to, key] = [join(root, "cluster/backups"), join(root, "key")];
  writeFileSync(key, seedRepository(join(to, "cart/cart-0")));
  await cli("secret", "set", "key", "--role", "sales", "--from-file", key);
  const service = {
    name: "cart",
    role: "sales",
    user: userInfo().uid === 0 ? "nobody" : userInfo().username,
    command: "echo open | tee data/row\nexec sleep 3600\n",
    env: { COLOUR: "red", ZIP: "007", NOTE: `</textarea>${MARKUP}\r\n é`, BLOCK: " a \n\n" },
    resources: { cpus: 0.1, mem: "64MiB" },
    volumes: [{ name: "data", size: "8MiB" }],
    backup: { to, password: { secret: "key" }, max_pause: "60s" },
  };
  const url = `http://${(await leader()).http}/api/v1/services`;
  assert.equal((await team.request.post(url, { data: service })).status(), 200);
  await cartIsReady();
  await until("feed runs", async () => (await cli("service", "inspect", "feed")).ready === 2);
  await page.goto("/ui/");
  const headings = await page.locator("h2").allInnerTexts();
  assert.deepEqual([...headings.slice(0, 2), headings.at(-1)], ["Needs attention", "Volumes", "Services"]);
  assert.deepEqual(await column("Service"), ["feed", "cart"]);
  await team.goto("/ui/");
  assert.deepEqual(await column("Service", team), ["cart"]);
  assert.doesNotMatch(await team.locator("main").innerText(), /feed|not view/);
  await see(".tiles", "Tasks: 1", team);
  await see(".tiles", /Masters answering\s*\d of \d.*Agents connected/s, team);
  for (const path of ["services/feed", "services/feed/events", "actions/edit?service=feed"]) {
    assert.equal((await team.request.get(`/ui/${path}`)).status(), 404, path);
  }
});

test("the YAML applies back unchanged, and an invalid edit keeps its text", async () => {
  await click("cart", team);
  const yaml = await team.locator('[data-key="Definition"] pre').textContent();
  assert.match(yaml, /^name: cart\nrole: sales\n/);
  await click("Edit", team);
  assert.equal(await editor.inputValue(), yaml);
  await preview({}, team);
  assert.deepEqual(await team.locator("#preview li").allInnerTexts(), ["Nothing changes."]);
  await click("Edit", team);
  assert.equal(await editor.inputValue(), yaml);
  for (const [text, reason] of [
    [`\n${yaml.replace("instances", "instanses")}`, /line 4.*instanses/],
    [yaml.replace("name: cart", "name: other"), "only the service 'cart'"],
    [yaml.replace("8MiB", "4MiB"), "would lose data"],
  ]) {
    await preview({ Definition: text }, team);
    await see("#action [role=alert]", reason, team);
    assert.equal(await editor.inputValue(), text);
  }
});

test("an edit of an older revision is refused, and applies after a new preview", async () => {
  await team.goto("/ui/actions/edit?service=cart");
  const text = (await editor.inputValue()).replace("COLOUR: red", "COLOUR: blue");
  await preview({ Definition: text }, team);
  await see("#preview", /env.COLOUR: changed.*instances restart/, team);
  const changed = await team.locator(".diff :not(.same)").allTextContents();
  assert.deepEqual(changed, ["  COLOUR: red", "  COLOUR: blue"]);

  const other = { ...(await cart()).definition, max_unavailable: 2 };
  await cli("service", "apply", "-f", file("cart.json", other));
  await click("Update service", team);
  await see("#action [role=alert]", "based on an older revision", team);
  await see('[data-key="Current definition"]', "max_unavailable: 2", team);
  assert.equal(await editor.inputValue(), text);
  assert.deepEqual((await cart()).definition, other);

  await click("Compare with the current definition", team);
  await see(".diff .removed", "max_unavailable: 2", team);
  await click("Update service", team);
  await see("#notices", "Definition applied", team);
  assert.deepEqual((await cart()).definition.env, { ...other.env, COLOUR: "blue" });
});

test("a team reverts its service, restores a backup, and sees usage, events and logs", async () => {
  assert.deepEqual(await column("Version", team), ["3", "2", "1"]);
  await cartIsReady();
  await act("Revert", {}, "Service reverted", team);
  await see('[data-key="Definition"]', "COLOUR: red", team);
  await cartIsReady();
  await act("Back up", {}, "Backup started", team);
  await seeOnReload('[data-key="Backup jobs"] tr', /backup.*finished/s, team);
  await act("Verify", {}, "Verification started", team);
  await seeOnReload('td[data-label="Verified"]', "ago", team);
  await seeOnReload('[data-key="Instances"] td[data-label="Memory"]', /B of 64\sMiB/, team);
  await click("cart-0", team);
  await see("#log", "open", team);
  await team.goto("/ui/services/cart/backups");
  await act("Restore", {}, "Restore started", team);
  await seeOnReload('[data-key="Backup jobs"] tr', /restore.*finished/s, team);
  await cartIsReady();
  await team.goto("/ui/services/cart/events?kind=applied");
  assert.deepEqual(await column("Principal", team), ["alice", "alice", "ops", "alice"]);
  await team.close();

  const reader = await openAsTeam("bob", "--read-only");
  await reader.goto("/ui/services/cart");
  assert.equal((await column("Backup", reader)).length, 1);
  for (const action of ["Edit", "Delete"]) assert.ok(await control(action, reader).isDisabled());
  assert.equal(await reader.locator('a[href^="/ui/actions/"]').count(), 0);
  await reader.close();
});

test("a team creates a service, is led to a wrong line, and sees why it crashes", async () => {
  const tab = await openAsTeam("carol");
  await tab.goto("/ui/");
  assert.deepEqual(await tab.locator("aside nav a", { hasText: "Audit" }).count(), 0);
  await click("New service", tab);
  const box = tab.getByRole("textbox", { name: "Definition" });
  const user = userInfo().uid === 0 ? "nobody" : userInfo().username;
  const text = (await box.inputValue()).replace("nobody", user);
  await preview({ Definition: `${"# comment\n".repeat(60)}${text}instanses: 2\n` }, tab);
  const selection = (it) => [it.value.slice(it.selectionStart, it.selectionEnd), it.scrollTop > 0];
  assert.deepEqual(await box.evaluate(selection), ["instanses: 2", true]);
  await see("#line-numbers", "68", tab);
  await preview({ Definition: text.replace("counter", "cart") }, tab);
  await see("#action [role=alert]", /exists|would lose data/, tab);
  await preview({ Definition: text.replace("mem: 64MiB", "mem: 96TiB") }, tab);
  await see("#preview .warn", "the largest agent has", tab);
  await click("Edit", tab);
  await preview({ Definition: text.replace(/command: .*/, "command: echo 'no \u202e such' table >&2; exit 3") }, tab);
  await see("#preview", /cpus 0.1, mem 64 MiB, volume data 64 MiB.*with room.*\(S0\).*\(S1\)/s, tab);
  await click("Create service", tab);
  await seeOnReload(".notice.bad pre", "no \\u202e such table", tab);
  await see(".title .badge", "down", tab);
  await see('[data-key="Definition"]', "no \\u202", tab);
  assert.match(await control("Logs", tab).getAttribute("href"), /counter-0.*stream=stderr/);
  await tab.goto("/ui/");
  await seeOnReload(".notice", /holdfast task logs \S+ --both/, tab);
  // A busy machine adds findings about its disk.
  const problems = await tab.locator("#content .notice.bad", { hasNotText: "fsync" }).allInnerTexts();
  assert.equal(problems.length, 1, problems.join("\n"));
  await tab.close();
});

test("a deletion needs the service's name, and keeps volumes by default or if protected", async () => {
  await cli("volume", "protect", "counter-0-data");
  await page.goto("/ui/services/counter");
  await click("Delete");
  await preview({});
  await see("#preview", "volumes are kept");
  await click("Edit");
  await page.getByLabel("Volumes", { exact: true }).selectOption("trash");
  await preview({});
  await see("#action [role=alert]", "protected");
  await cli("volume", "unprotect", "counter-0-data");
  await preview({});
  await see("#preview", "counter-0-data goes to the trash");
  for (const [name, result] of [["cart", "Nothing was changed"], ["counter", "Deletion started"]]) {
    await page.getByLabel("to confirm").fill(name);
    await click("Delete service");
    await see(".notice", result);
  }
  await until("it is deleted", async () => !(await cli("service", "list")).some((it) => it.name === "counter"));
  assert.ok((await cli("volume", "inspect", "counter-0-data")).restorable_for);
});

test("running tasks come before newer ones that have ended", async () => {
  await page.goto("/ui/services/cart");
  await act("Stop", {}, "Stop requested");
  await seeOnReload(".title .badge", "stopped");
  await page.goto("/ui/tasks");
  assert.match((await column("State")).join(" "), /^running running( killed| failed)+$/);
  await page.goto("/ui/tasks?sort=-launched_at");
  assert.match((await column("State"))[0], /^(killed|failed)$/);
});

test("lists are searched, sorted and paged through their URL", async () => {
  const operations = Array.from({ length: 60 }, (_, index) => {
    const labels = { labels: [{ key: "shard", value: `n${index + 1}` }] };
    const reservations = [{ type: "DYNAMIC", role: "bulk", principal: "ops", labels }];
    const resources = [{ name: "mem", type: "SCALAR", scalar: { value: index + 1 }, reservations }];
    return { agent_id: "S0", type: "RESERVE", reserve: { resources } };
  });
  await cli("apply", "-f", file("bulk.json", { operations }), "--wait");
  await page.goto("/ui/reservations");
  await page.keyboard.type("/BULK shard\n");
  await page.waitForURL(/q=BULK/);
  await click("Memory");
  await click("Next");
  await page.reload();
  await see(".pager", "51–60 of 60");
  assert.deepEqual((await column("Memory")).map(parseFloat), [10, 9, 8, 7, 6, 5, 4, 3, 2, 1]);

  await page.goto("/ui/audit?q=shrink&outcome=accepted");
  assert.deepEqual((await column("Principal")).map((text) => text.split(/\s/)[0]), ["ops"]);
  for (const list of ["volumes", "services", "audit"]) {
    for (const query of ["sort=colour", "colour=red", "page=0", "jsonp=f"]) {
      assert.equal((await page.request.get(`/ui/${list}?${query}`)).status(), 400, query);
    }
  }
});

test("the audit log's cursor visits each entry once, in both directions", async () => {
  const search = async (query) => (await page.request.get(`/api/v1/search/audit?${query}`)).json();
  const ids = ({ items }) => items.map((entry) => entry.id);
  const all = ids(await search("limit=12"));
  assert.equal(all.length, 12);
  const forward = await search(`limit=5&from=${all[2]}`);
  assert.deepEqual([...ids(forward), forward.next], all.slice(2, 8));
  const backward = await search(`sort=-time&from=${all[11]}`);
  assert.deepEqual([ids(backward).reverse(), backward.next], [all, null]);
});

test("every kind of link leads to a page that fits a phone", async () => {
  await page.setViewportSize({ width: 360, height: 740 });
  const [links, shown] = [new Map([["/ui/", "/ui/"]]), new Set()];
  // The loop also visits the entries that it adds.
  for (const [kind, href] of links) {
    const path = kind.split("?")[0];
    const isNew = !shown.has(path) && !path.endsWith("download");
    const response = await (isNew ? page.goto(href) : page.request.get(href));
    assert.equal(response.status(), 200, href);
    if (!isNew) continue;
    shown.add(path);
    assert.doesNotMatch(await page.locator("main").innerText(), /\d\s[MG]B\b/, href);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, href);
    for (const link of await page.evaluate(() => [...document.links].map((it) => it.href))) {
      const url = new URL(link);
      // Past operations name this role, which no longer exists.
      if (url.pathname.includes("/a/b")) continue;
      const found = url.pathname.replace(/[^/]*\d[^/]*/g, "ID") + url.search.replace(/\d/g, "");
      if (!links.has(found)) links.set(found, link);
    }
  }
  assert.ok(shown.size > 30, [...shown].join(" "));
  await page.setViewportSize({ width: 1280, height: 720 });
});

test("a read-only principal sees only its roles and cannot act", async () => {
  const tab = await open("viewer");
  for (const list of ["", "roles", "reservations", "operations", "volumes"]) {
    await tab.goto(`/ui/${list}`);
    assert.deepEqual([...new Set(await column("Role", tab))], ["ads"], list);
  }
  await tab.goto("/ui/volumes?state=ready");
  await click("v1", tab);
  for (const action of ["Resize", "Move", "Protect", "Destroy"]) {
    assert.ok(await control(action, tab).isDisabled(), action);
  }
  for (const list of ["services", "frameworks", "tasks", "reservations?q=shard"]) {
    await tab.goto(`/ui/${list}`);
    assert.equal(await tab.locator(".empty").count(), 1, list);
  }
  assert.equal((await tab.goto("/ui/roles/db")).status(), 404);
  assert.equal((await tab.goto("/ui/audit")).status(), 403);
  await tab.goto("/ui/actions/reserve");
  await preview({ Agent: "S0", Role: "ads", Memory: "1" }, tab);
  await see("#action [role=alert]", "principal 'viewer' may not", tab);

  // Another principal's preview does not help.
  await page.goto("/ui/volumes?state=ready");
  await click("v1");
  await click("Protect");
  const form = await page.locator("#action").evaluate((it) => Object.fromEntries(new FormData(it)));
  const forged = await tab.request.post(page.url(), { form: { ...form, step: "confirm" } });
  assert.equal(forged.status(), 403);
  await tab.close();
});

test("masters and agents refuse cross-site requests, but not other clients", async (t) => {
  const site = createServer((_, response) => response.end("<!doctype html><form></form>"));
  await once(site.listen(0, "127.0.0.1"), "listening");
  t.after(() => site.close().closeAllConnections());
  const [master, agent] = [(await leader()).http, agents[0].http];
  const stack = [{ type: "DYNAMIC", role: "forged", principal: "ops" }];
  const resource = { name: "mem", type: "SCALAR", scalar: { value: 1 }, reservations: stack };
  const [{ agent_id: slaveId }] = await reservations("bulk");
  const form = { slaveId, resources: JSON.stringify([resource]) };
  for (const host of ["127.0.0.1", "cluster.test"]) {
    for (const [method, target] of [
      ["post", `${master}/reserve`],
      ["post", `${master}/api/v1`],
      ["post", `${master}/ui/actions/reserve`],
      ["get", `${master}/logging/toggle`],
      ["post", `${agent}/api/v1`],
      ["get", `${agent}/logging/toggle`],
    ]) {
      const action = `http://${target.replace("127.0.0.1", host)}`;
      await page.goto(`http://other.test:${site.address().port}/`);
      const answer = page.waitForResponse((response) => response.url().startsWith(action));
      await page.evaluate(([attributes, fields]) => {
        for (const [name, value] of Object.entries(fields)) {
          document.forms[0].append(Object.assign(document.createElement("input"), { name, value }));
        }
        Object.assign(document.forms[0], attributes).submit();
      }, [{ method, action }, form]);
      assert.equal((await answer).status(), 403, action);
      await see("body", "cross-site request refused");
    }
  }
  assert.deepEqual(await reservations("forged"), []);
  assert.equal((await page.request.post(`http://${master}/reserve`, { form })).status(), 202);
});

test("a drain with moves shows what blocks it, is cancelled, and then finishes", async () => {
  // Its pending instance would use up its disruption budget, and block every drain.
  await cli("service", "delete", "feed", "--delete-volumes", "--wait");
  await cli("service", "delete", "cart", "--delete-volumes", "--wait");
  const command = `test ! -e ${root}/$HOLDFAST_INSTANCE.sick`;
  const service = {
    name: "pair",
    role: "db",
    instances: 2,
    command: "exec sleep 3600",
    resources: { cpus: 0.1 },
    volumes: [{ name: "data", size: "8MiB" }],
    health: { command, interval: "500ms", failures: 1000 },
  };
  await cli("service", "apply", "-f", file("pair.json", service), "--wait");
  const status = () => cli("service", "inspect", "pair");
  const home = async () => (await status()).instances[0].agent_id;
  const [source, sick] = [await home(), file("pair-1.sick", true)];
  await until("pair-1 is unhealthy", async () => (await status()).ready === 1);

  await page.goto(`/ui/agents/${source}`);
  await click("Drain with moves");
  await preview({ "Rate limit": "50" });
  await see("#preview", "pair-0 would move to agent");
  await click("Move instances and drain");
  await see(".notice", /The drain is blocked.*pair-1.*Still on this agent: pair-0/s);
  await page.goto("/ui/");
  await see(".notice", /The drain of agent S\d \(\S+\) is blocked/);
  await click("View agent");
  await act("Cancel drain", null, "Drain cancelled");
  await see(".title .badge", /^active$/);
  assert.equal(await home(), source);

  rmSync(sick);
  await act("Drain with moves", {}, "Drain started");
  await see(".notice", "The drain has finished");
  await see('[data-key="Moves"] tr', /pair-0.*finished/s);
  assert.notEqual(await home(), source);
  await act("Reactivate", null, "Agent reactivated");
  await cli("service", "delete", "pair", "--delete-volumes", "--wait");
});

test("an agent is drained and reactivated, also under a host name", async () => {
  await page.goto(`${baseURL.replace("127.0.0.1", "cluster.test")}/ui/agents`);
  await page.getByRole("link", { name: "(S1)" }).click();
  await act("Drain", { "Longest grace period": "1s" }, "Drain started");
  await see(".title .badge", "drained");
  await see(".notice", /Host .*drain/);
  await act("Reactivate", null, "Agent reactivated");
});

test("a failed drill is a warning until one passes, and elections have their cause", async () => {
  const data = { id: 1, outcome: "failed", reason: MARKUP };
  const url = `http://${(await leader()).http}/api/v1/drill/results`;
  assert.ok((await page.request.post(url, { data })).ok());
  await page.goto("/ui/");
  await see(".notice.warn", `none has passed since: ${MARKUP}`);
  await see('[data-key="Failover"]', /Never.*failed/s);
  await cli("drill", "live", "--yes");
  await seeOnReload('[data-key="Failover"]', /ago.*pause of writes.*\d m?s/s);
  assert.doesNotMatch(await page.locator("main").innerText(), /drill failed/);
  await page.goto("/ui/masters");
  await see('[data-key="Recent drills"]', /passed.*failed/s);
  await see('td[data-label="Cause"]', "drill");
});

test("pages continue when the leader is killed, and turn stale without a quorum", async () => {
  const killed = await leader();
  const [survivor, third] = masters.filter((master) => master !== killed);
  const path = "/ui/reservations?role=late";
  const onLeader = await open("ops");
  await onLeader.goto(`http://${killed.http}${path}`);
  await page.goto(`http://${survivor.http}${path}`);
  const idle = { name: "idle", role: "db", instances: 0, command: "true", resources: { cpus: 1 } };
  await cli("service", "apply", "-f", file("idle.json", idle));
  const editing = await open("ops");
  await editing.goto(`http://${killed.http}/ui/actions/edit?service=idle`);
  await editing.getByRole("textbox").fill("half edited");
  await page.getByRole("searchbox").fill("half typed");
  process.kill(killed.pid, "SIGKILL");
  await see("#notices", /The leader changed.*was elected in term/);
  await see("#notices", `Master ${killed.id} stopped answering`, onLeader);
  await see("#offline", "copy your changes", editing);
  assert.equal(await editing.getByRole("textbox").inputValue(), "half edited");
  await editing.close();
  await cli("reservation", "create", "--agent", "S0", "--role", "late", "--resources", "mem:7");
  for (const tab of [page, onLeader]) {
    await see("td", "late", tab);
    assert.ok(tab.url().endsWith(path), tab.url());
  }
  assert.equal(await page.getByRole("searchbox").inputValue(), "half typed");
  await onLeader.goto(`http://${survivor.http}/ui/`);
  await see(".notice", `does not reach master ${killed.id}`, onLeader);
  await click("View masters", onLeader);
  await see('td[data-label="Time without a leader"]', /\d m?s/, onLeader);
  await see('td[data-label="Cause"]', "unplanned", onLeader);
  await onLeader.goto(`http://${survivor.http}/ui/actions/reserve`);

  process.kill(third.pid, "SIGKILL");
  await see("#notices", /No quorum.*stale/);
  await until("the form is disabled", () => control("Preview", onLeader).isDisabled());
  await page.reload();
  assert.deepEqual(await column("Role"), ["late"]);
  assert.ok(await control("Reserve").isDisabled());
  for (const link of await page.locator("aside nav a").all()) {
    const href = `http://${survivor.http}${await link.getAttribute("href")}`;
    assert.equal((await page.request.get(href)).status(), 200, href);
  }

  process.kill(survivor.pid, "SIGKILL");
  await see("#offline", "No master answers");
});
