// Exercises Go's clientv3 and prints the results, which v3_clients.py compares.
// Usage: GO111MODULE=off GOPATH=/usr/share/gocode go run client.go 127.0.0.1:2379
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"go.etcd.io/etcd/clientv3"
)

func check(err error) {
	if err != nil {
		fmt.Println("error:", err)
		os.Exit(1)
	}
}

func main() {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{os.Args[1]}, DialTimeout: time.Minute,
	})
	check(err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	_, err = client.Put(ctx, "a", "1")
	check(err)
	put, err := client.Put(ctx, "a", "2", clientv3.WithPrevKV())
	check(err)
	fmt.Println("put", put.Header.Revision, "before", string(put.PrevKv.Value))

	txn, err := client.Txn(ctx).
		If(clientv3.Compare(clientv3.Version("a"), "=", 2)).
		Then(clientv3.OpPut("b", "3"), clientv3.OpDelete("a")).
		Else(clientv3.OpGet("a")).Commit()
	check(err)
	fmt.Println("txn", txn.Succeeded, txn.Header.Revision, len(txn.Responses))

	lease, err := client.Grant(ctx, 60)
	check(err)
	_, err = client.Put(ctx, "c", "4", clientv3.WithLease(lease.ID))
	check(err)
	alive, err := client.KeepAlive(ctx, lease.ID)
	check(err)
	fmt.Println("lease", (<-alive).TTL)
	get, err := client.Get(ctx, "", clientv3.WithPrefix())
	check(err)
	for _, kv := range get.Kvs {
		fmt.Println("get", string(kv.Key), string(kv.Value), kv.Version, kv.ModRevision)
	}
	_, err = client.Revoke(ctx, lease.ID)
	check(err)

	seen := 0
	for response := range client.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(2)) {
		check(response.Err())
		for _, event := range response.Events {
			fmt.Println("watch", event.Type, string(event.Kv.Key), string(event.Kv.Value), event.Kv.ModRevision)
			seen++
		}
		if seen == 6 {
			return
		}
	}
}
