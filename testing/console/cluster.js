// Runs `ringkv local` clusters on loopback, and injects faults into their processes.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import {
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as delay } from "node:timers/promises";

/** How long any condition may take. It is generous, because the machine may be busy. */
export const TIMEOUT_MS = 60_000;
const POLL_INTERVAL_MS = 200;
const LOAD_INTERVAL_MS = 100;
const HOST = "127.0.0.1";
const LOGIN_FLAGS = ["--users-file=users", "--token-file=token"];

/** Repeats an assertion until it passes, and returns its result. Rethrows after the timeout. */
export async function eventually(assertion) {
  const deadline = performance.now() + TIMEOUT_MS;
  for (;;) {
    try {
      return await assertion();
    } catch (error) {
      if (performance.now() > deadline) throw error;
      await delay(POLL_INTERVAL_MS);
    }
  }
}

/** A cluster with a temporary data directory. Call `start`, and `remove` when done. */
export class Cluster {
  #directory = mkdtempSync(join(tmpdir(), "ringkv-console-"));
  #flags;
  #ports;
  #supervisor;
  #children = new Set();

  /** `flags` are passed to `ringkv local`, and `users` is the content of its users file. */
  constructor(flags, users) {
    this.#flags = ["--durability=everysec", "--disk-reserve-bytes=0", ...flags];
    if (users) {
      this.setUsers(users);
      writeFileSync(join(this.#directory, "token"), randomUUID());
      this.#flags.push(...LOGIN_FLAGS);
    }
  }

  /** Writes the users file, which a running cluster rereads. */
  setUsers(users) {
    writeFileSync(join(this.#directory, "users"), users);
  }

  /** The console's URL. */
  get url() {
    return `http://${HOST}:${this.#ports.http}/`;
  }

  /** Starts the cluster and waits until it is ready. A restart keeps the data and the ports. */
  async start() {
    this.#ports ??= await freePorts();
    const ports = [
      `--resp-port=${this.#ports.resp}`,
      `--http-port=${this.#ports.http}`,
      `--coordinator-port=${this.#ports.coordinator}`,
    ];
    const { child, output, finished } = this.#spawn(["local", ...ports, ...this.#flags]);
    this.#supervisor = child;
    const isReady = () => output().includes("ringkv is ready");
    const settled = eventually(() => assert.ok(isReady() || !this.#children.has(child), output()));
    await Promise.race([settled, finished]);
  }

  /** Starts another router with the same users. Returns its URL, its RESP port and its process. */
  async addRouter() {
    const { resp, http } = await freePorts();
    const { child } = this.#spawn([
      "router",
      `--resp=${HOST}:${resp}`,
      `--http=${HOST}:${http}`,
      `--coordinator=http://${HOST}:${this.#ports.coordinator}`,
      "--threads=1",
      ...LOGIN_FLAGS,
    ]);
    const url = `http://${HOST}:${http}/`;
    await eventually(async () => assert.ok((await fetch(`${url}readyz`)).ok));
    return { url, port: resp, child };
  }

  /**
   * Runs `kubectl ringkv console` as this user, and returns the URL that it prints. A script stands
   * in for kubectl, whose port-forward leads to this cluster's router.
   */
  async plugin(user, password) {
    const kubectl = `#!/bin/sh
      case "$*" in
      config*) echo lab;;
      "get pods"*) echo '{"items": [{"status": {"phase": "Running"}}]}';;
      port-forward*) echo 'Forwarding from ${HOST}:${this.#ports.http} -> 5000'
        exec /bin/sleep 600;;
      *) echo '{"metadata": {"name": "demo", "namespace": "shop"}, "spec": {"auth": {}}}';;
      esac`;
    writeFileSync(join(this.#directory, "kubectl"), kubectl, { mode: 0o755 });
    writeFileSync(join(this.#directory, "password"), password);
    const program = join(this.#directory, "kubectl-ringkv");
    symlinkSync(resolve(process.env.RINGKV_BIN), program);
    const args = ["console", "demo", `--user=${user}`, "--password-file=password"];
    const { output } = this.#spawn(args, program, { PATH: this.#directory });
    return eventually(() => /http:\S+#token=\w+/.exec(output())?.[0] ?? assert.fail(output()));
  }

  /** Sends one line to a RESP port, and returns the open socket. */
  connect(line, port = this.#ports.resp) {
    const socket = connect(port, HOST).setEncoding("utf8");
    socket.write(`${line}\r\n`);
    return socket;
  }

  /** Pauses a shard's process, restarts the router so that it forgets the shard, and acts. */
  async withFrozenShard(shard, action) {
    const pid = childOf(this.#supervisor.pid, ` --name ${shard} `);
    process.kill(pid, "SIGSTOP");
    try {
      process.kill(childOf(this.#supervisor.pid, " router --resp "), "SIGKILL");
      await action();
    } finally {
      process.kill(pid, "SIGCONT");
    }
  }

  /** Stops the cluster and its load, and waits for the processes to exit. */
  async stop() {
    const exits = [...this.#children].map((child) => once(child, "close"));
    for (const child of this.#children) child.kill();
    await Promise.all(exits);
  }

  /** Stops the cluster and deletes its data. */
  async remove() {
    await this.stop();
    rmSync(this.#directory, { recursive: true, maxRetries: 3 });
  }

  /** Returns the response to `GET /status`, with exact key counts. */
  async status() {
    const response = await fetch(`${this.url}status`);
    assert.equal(response.status, 200);
    return response.json();
  }

  /** Runs a subcommand that takes `--url`, and waits for it to succeed. */
  async run(...args) {
    await this.#spawn([...args, `--url=${this.url}`]).finished;
  }

  /** Runs `ringkv bench` until it finishes or the cluster is stopped. */
  async bench(...flags) {
    await this.#spawn(["bench", `--target=${HOST}:${this.#ports.resp}`, ...flags]).finished;
  }

  /** Sends commands, each an array of strings or buffers, in one pipeline. Fails on any error. */
  async send(commands) {
    const bulk = (word) => [`$${Buffer.byteLength(word)}\r\n`, word, "\r\n"];
    const encode = (words) => [`*${words.length}\r\n`, ...words.flatMap(bulk)];
    const parts = [...commands, ["QUIT"]].flatMap(encode);
    const socket = connect(this.#ports.resp, HOST);
    socket.write(Buffer.concat(parts.map((part) => Buffer.from(part))));
    assert.doesNotMatch(await text(socket), /^-/m);
  }

  /** Sends a command about `perSecond` times a second while `action` runs. */
  async whileSending(command, perSecond, action) {
    const batch = Array((perSecond * LOAD_INTERVAL_MS) / 1000).fill(command);
    let isDone = false;
    const load = async () => {
      while (!isDone) await Promise.all([this.send(batch), delay(LOAD_INTERVAL_MS)]);
    };
    const act = () =>
      action().finally(() => {
        isDone = true;
      });
    await Promise.all([load(), act()]);
  }

  /**
   * Kills a shard's replica on a host, and runs `action`. The host is paused meanwhile, because it
   * would restart the replica before the page could show it missing.
   */
  async withoutReplica(shard, host, action) {
    const hostPid = childOf(this.#supervisor.pid, `node --exit-with-stdin --name ${host} `);
    const replicaPid = childOf(hostPid, ` --name ${shard} --host ${host} `);
    process.kill(hostPid, "SIGSTOP");
    try {
      process.kill(replicaPid, "SIGKILL");
      await action();
    } finally {
      process.kill(hostPid, "SIGCONT");
    }
  }

  /** Starts ringkv. `finished` rejects if it fails, unless `stop` ended it. */
  #spawn(args, program = process.env.RINGKV_BIN, env = process.env) {
    assert.ok(process.env.RINGKV_BIN, "set RINGKV_BIN, or run `cargo xtask console`");
    const options = { cwd: this.#directory, env, stdio: ["ignore", "pipe", "pipe"] };
    const child = spawn(resolve(program), args, options);
    this.#children.add(child);
    let output = "";
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding("utf8").on("data", (chunk) => {
        output += chunk;
      });
    }
    const finished = once(child, "close")
      .then(([code]) => assert.ok(code === 0 || child.killed, `ringkv ${args[0]}: ${output}`))
      .finally(() => this.#children.delete(child));
    return { child, output: () => output, finished };
  }
}

async function freePorts() {
  const servers = [createServer(), createServer(), createServer()];
  await Promise.all(servers.map((server) => once(server.listen(0, HOST), "listening")));
  const [resp, http, coordinator] = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return { resp, http, coordinator };
}

/** Returns the PID of the one child of `parent` whose command line contains `words`. */
function childOf(parent, words) {
  const matches = (pid) => {
    try {
      const status = readFileSync(`/proc/${pid}/status`, "utf8");
      if (!status.includes(`\nPPid:\t${parent}\n`)) return false;
      return readFileSync(`/proc/${pid}/cmdline`, "utf8").replaceAll("\0", " ").includes(words);
    } catch {
      // The process has exited since the directory was listed.
      return false;
    }
  };
  const pids = readdirSync("/proc").map(Number).filter(Number.isInteger).filter(matches);
  assert.equal(pids.length, 1, `children of ${parent} with "${words}"`);
  return pids[0];
}
