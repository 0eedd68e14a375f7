// A local cluster with authentication and ACLs, and a headless browser.

import { execFile, execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { chmodSync, cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { promisify } from "node:util";

import { chromium } from "playwright-core";

/** Only ends a test that hangs. */
export const TIMEOUT_MS = 90_000;
export const SECRET = "s3cret";

const binary = process.env.HOLDFAST_BIN;
const run = promisify(execFile);

/** `ops` may do anything. `viewer` may only see the role `ads`. */
function acls() {
  const principals = { values: ["viewer"] };
  const denied = {
    view_roles: "roles",
    view_frameworks: "users",
    reserve_resources: "roles",
    unreserve_resources: "reserver_principals",
    create_volumes: "roles",
    destroy_volumes: "creator_principals",
    resize_volumes: "roles",
    manage_services: "roles",
    drain_agents: "agents",
    access_mesos_logs: "logs",
  };
  const rules = {};
  for (const [action, object] of Object.entries(denied)) {
    rules[action] = [{ principals, [object]: { type: "NONE" } }];
  }
  rules.view_roles.unshift({ principals, roles: { values: ["ads"] } });
  rules.manage_acls = [{ principals: { values: ["ops"] }, acls: { type: "ANY" } }];
  rules.run_drills = [{ principals: { values: ["ops"] }, servers: { type: "ANY" } }];
  return rules;
}

export async function startCluster() {
  const root = mkdtempSync(join(tmpdir(), "holdfast-ui-"));
  // The tasks of a team run as another user.
  chmodSync(root, 0o711);
  const dir = join(root, "cluster");
  const file = (name, value) => {
    writeFileSync(join(root, name), JSON.stringify(value), { mode: 0o600 });
    return join(root, name);
  };
  const credentials = file("credentials.json", {
    credentials: ["ops", "viewer"].map((principal) => ({ principal, secret: SECRET })),
  });
  for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
  await run(binary, [
    ...["dev", "--detach", "--dir", dir, "--port", process.env.HOLDFAST_UI_PORT ?? "24050"],
    `--master-flag=credentials=${credentials}`,
    "--master-flag=authenticate-http",
    `--master-flag=acls=${file("acls.json", acls())}`,
    // An election on a busy machine would disable the actions in the middle of a test.
    "--master-flag=election-timeout=2secs",
    `--agent-flag=http-credentials=${credentials}`,
    "--agent-flag=authenticate-http-readonly",
  ]);
  process.on("exit", () => {
    execFileSync(binary, ["dev", "stop", "--dir", dir]);
    rmSync(root, { recursive: true });
  });
  const { masters, agents } = JSON.parse(readFileSync(join(dir, "cluster.json"), "utf8"));
  const target = ["--master", masters.map((master) => master.http).join(",")];
  const cli = async (...words) => {
    const flags = [...target, "--principal", "ops", "--secret", SECRET, "-o", "json"];
    return JSON.parse((await run(binary, [...flags, ...words])).stdout);
  };
  const leader = async () => {
    const { id } = (await cli("server", "list")).find((server) => server.leader);
    return masters.find((master) => master.id === id);
  };
  return { root, masters, agents, cli, file, leader };
}

/** Creates a restic repository whose key, unlike a new one, opens at once. Returns its password. */
export function seedRepository(dir) {
  const source = (name) => new URL(`../../tests/data/restic/${name}`, import.meta.url);
  const id = createHash("sha256").update(readFileSync(source("key.json"))).digest("hex");
  cpSync(source("key.json"), join(dir, "keys", id));
  cpSync(source("config"), join(dir, "config"));
  return "test-password";
}

export function startBrowser() {
  const find = () => execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  return chromium.launch({
    executablePath: process.env.CHROMIUM ?? find(),
    args: [
      "--disable-gpu",
      "--disable-quic",
      "--disable-background-networking",
      "--disable-component-update",
      "--disable-sync",
      "--no-proxy-server",
      // Browsers send `Sec-Fetch-Site` to 127.0.0.1, but not to a host name over plain HTTP.
      "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    ],
  });
}

export async function until(description, condition) {
  const deadline = Date.now() + TIMEOUT_MS;
  while (!(await condition())) {
    if (Date.now() > deadline) throw new Error(`gave up waiting until ${description}`);
    await pause(100);
  }
}
