// Checks the methods of node-etcd against a server. test_node_etcd.py runs it.
// Usage: NODE_PATH=node_modules node node_etcd.js 127.0.0.1:2379
const assert = require("assert").strict;
const Etcd = require("node-etcd");

const KEY_NOT_FOUND = 100;
const COMPARE_FAILED = 101;
const DIRECTORY_NOT_EMPTY = 108;

const etcd = new Etcd(process.argv[2]);

/** Calls a client method and resolves to the response body. etcd's errors have an errorCode. */
function call(method, ...parameters) {
	return new Promise((resolve, reject) => {
		etcd[method](...parameters, (error, body) => (error ? reject(error) : resolve(body)));
	});
}

async function expectError(code, method, ...parameters) {
	await assert.rejects(call(method, ...parameters), { errorCode: code });
}

async function keys() {
	assert.equal((await call("set", "/a", "1")).node.value, "1");
	assert.equal((await call("get", "a")).node.value, "1");
	assert.equal((await call("set", "a", "2", { prevValue: "1" })).prevNode.value, "1");
	assert.equal((await call("compareAndSwap", "a", "3", "2")).action, "compareAndSwap");
	await expectError(COMPARE_FAILED, "testAndSet", "a", "4", "2");
	await expectError(COMPARE_FAILED, "compareAndDelete", "a", "2");
	assert.equal((await call("testAndDelete", "a", "3")).action, "compareAndDelete");
	await expectError(KEY_NOT_FOUND, "get", "a");
	// The response has the remaining TTL, and a busy machine may have used some of it.
	const { ttl } = (await call("set", "a", "x", { ttl: 1000 })).node;
	assert(ttl > 900 && ttl <= 1000);
	assert.equal((await call("raw", "PUT", "v2/keys/a", "raw", {})).node.value, "raw");
	assert.equal((await call("del", "a")).action, "delete");
}

async function directories() {
	assert.equal((await call("mkdir", "d")).node.dir, true);
	const first = await call("create", "d", "1");
	const second = await call("post", "d", "2");
	assert(first.node.key < second.node.key);
	const listed = await call("get", "d", { recursive: true, sorted: true });
	assert.deepEqual(listed.node.nodes.map((node) => node.value), ["1", "2"]);
	await expectError(DIRECTORY_NOT_EMPTY, "rmdir", "d");
	await call("rmdir", "d", { recursive: true });
	await expectError(KEY_NOT_FOUND, "get", "d");
}

/** A watcher sends a new request after each event, starting at the next index. */
async function watches() {
	const first = (await call("set", "w", "1")).node.modifiedIndex;
	assert.equal((await call("watchIndex", "w", first)).node.value, "1");
	const next = call("watch", "w/below", { recursive: true });
	const watcher = etcd.watcher("w", first);
	const seen = new Promise((resolve, reject) => {
		const values = [];
		watcher.on("error", reject);
		watcher.on("change", (event) => values.push(event.node.value));
		watcher.on("delete", () => resolve(values));
	});
	for (const value of ["2", "3"]) await call("set", "w", value);
	await call("del", "w");
	assert.deepEqual(await seen, ["1", "2", "3", undefined]);
	watcher.stop();
	// Nothing signals when the watch is registered, so keep writing until it fires.
	const writer = setInterval(() => etcd.set("w/below/k", "x"), 50);
	assert.equal((await next).node.key, "/w/below/k");
	clearInterval(writer);
}

async function server() {
	assert.match((await call("version")).etcdserver, /^3/);
	const { id, state } = await call("selfStats");
	assert.equal(state, "StateLeader");
	assert.equal((await call("leaderStats")).leader, id);
}

function synchronous() {
	assert.equal(etcd.setSync("s", "1").body.node.value, "1");
	assert.equal(etcd.getSync("s").body.node.value, "1");
	assert.equal(etcd.delSync("s").body.action, "delete");
	assert.equal(etcd.mkdirSync("sd").body.node.dir, true);
	assert.equal(etcd.rmdirSync("sd").body.action, "delete");
}

async function main() {
	for (const check of [keys, directories, watches, server, synchronous]) await check();
	console.log("all checks passed");
	process.exit(0);
}

main().catch((error) => {
	console.error(error);
	process.exit(1);
});
