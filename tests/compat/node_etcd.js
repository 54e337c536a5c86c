// node-etcd: NODE_PATH=node_modules node node_etcd.js 127.0.0.1:2379
const assert = require("assert").strict;
const Etcd = require("node-etcd");

const etcd = new Etcd(process.argv[2]);

/** The body of an answer; an error of etcd's has its errorCode. */
function ask(method, ...parameters) {
	return new Promise((done, failed) => {
		etcd[method](...parameters, (error, body) => (error ? failed(error) : done(body)));
	});
}

async function refused(code, method, ...parameters) {
	await assert.rejects(ask(method, ...parameters), { errorCode: code });
}

async function keys() {
	assert.equal((await ask("set", "/a", "1")).node.value, "1");
	assert.equal((await ask("get", "a")).node.value, "1");
	assert.equal((await ask("set", "a", "2", { prevValue: "1" })).prevNode.value, "1");
	assert.equal((await ask("compareAndSwap", "a", "3", "2")).action, "compareAndSwap");
	await refused(101, "testAndSet", "a", "4", "2");
	await refused(101, "compareAndDelete", "a", "2");
	assert.equal((await ask("testAndDelete", "a", "3")).action, "compareAndDelete");
	await refused(100, "get", "a");
	assert.equal((await ask("set", "a", "x", { ttl: 100 })).node.ttl, 100);
	assert.equal((await ask("raw", "PUT", "v2/keys/a", "raw", {})).node.value, "raw");
	assert.equal((await ask("del", "a")).action, "delete");
}

async function directories() {
	assert.equal((await ask("mkdir", "d")).node.dir, true);
	const [one, two] = [await ask("create", "d", "1"), await ask("post", "d", "2")];
	assert(one.node.key < two.node.key);
	const listed = await ask("get", "d", { recursive: true, sorted: true });
	assert.deepEqual(listed.node.nodes.map((node) => node.value), ["1", "2"]);
	await refused(108, "rmdir", "d");
	await ask("rmdir", "d", { recursive: true });
	await refused(100, "get", "d");
}

/** The watcher asks again after each change, from the index after it. */
async function watches() {
	const first = (await ask("set", "w", "1")).node.modifiedIndex;
	assert.equal((await ask("watchIndex", "w", first)).node.value, "1");
	const next = ask("watch", "w/below", { recursive: true });
	const watcher = etcd.watcher("w", first);
	const seen = new Promise((done, failed) => {
		const values = [];
		watcher.on("error", failed);
		watcher.on("change", (event) => values.push(event.node.value));
		watcher.on("delete", () => done(values));
	});
	for (const value of ["2", "3"]) await ask("set", "w", value);
	await ask("del", "w");
	assert.deepEqual(await seen, ["1", "2", "3", undefined]);
	watcher.stop();
	const writing = setInterval(() => etcd.set("w/below/k", "x"), 50);
	assert.equal((await next).node.key, "/w/below/k");
	clearInterval(writing);
}

async function server() {
	assert.match((await ask("version")).etcdserver, /^3/);
	const { id, state } = await ask("selfStats");
	assert.equal(state, "StateLeader");
	assert.equal((await ask("leaderStats")).leader, id);
}

function synchronous() {
	assert.equal(etcd.setSync("s", "1").body.node.value, "1");
	assert.equal(etcd.getSync("s").body.node.value, "1");
	assert.equal(etcd.delSync("s").body.action, "delete");
	assert.equal(etcd.mkdirSync("sd").body.node.dir, true);
	assert.equal(etcd.rmdirSync("sd").body.action, "delete");
}

async function main() {
	for (const part of [keys, directories, watches, server, synchronous]) await part();
	console.log("all is as it should be");
	process.exit(0);
}

main().catch((error) => {
	console.error(error);
	process.exit(1);
});
