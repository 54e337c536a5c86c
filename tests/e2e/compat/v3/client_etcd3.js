// Exercises Node's etcd3 and prints the results, which v3_clients.py compares.
// Usage: NODE_PATH=node_modules node client_etcd3.js 127.0.0.1:2379
const { Etcd3 } = require("etcd3");

async function main() {
	const client = new Etcd3({ hosts: `http://${process.argv[2]}` });
	const watcher = await client.watch().prefix("").create();
	const seen = new Promise((resolve) => {
		const events = [];
		watcher.on("data", (response) => {
			for (const { type, kv } of response.events) events.push(`${type} ${kv.key} ${kv.mod_revision}`);
			if (events.length >= 4) resolve(events);
		});
	});
	await client.put("a").value("1");
	const txn = await client.if("a", "Version", "==", 1)
		.then(client.put("b").value("2"), client.delete().key("a")).else(client.get("a")).commit();
	console.log("txn", txn.succeeded, txn.responses.length);
	const lease = client.lease(60);
	await lease.put("c").value("3");
	console.log("get", await client.getAll().strings());
	console.log("watch", await seen);
	await watcher.cancel();
	await lease.revoke();
	await client.lock("lock").do(() => console.log("lock"));
	client.close();
}

main();
