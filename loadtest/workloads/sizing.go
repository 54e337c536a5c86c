// The cells of loadtest/sizing.py, which grow one member and time single requests.

package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
)

const sizingNamespaces = 1000

var (
	existingKeys     = flag.Int("existing-keys", 0, "sizing: the number of keys in the store")
	newKeys          = flag.Int("new-keys", 0, "sizing: the number of keys to add")
	keysPerTxn       = flag.Int("keys-per-txn", 100, "sizing: the size of the loading transactions")
	sizingValueBytes = flag.Int("value-bytes", 1024, "sizing: the size of a value")
	hotRevisions     = flag.Int("revisions", 0, "sizing: the number of revisions of key 0")
)

// sizingKey puts consecutive numbers into different namespaces, so that keys arrive unsorted.
func sizingKey(number int) string {
	namespace := number % sizingNamespaces
	return fmt.Sprintf("%snamespace-%03d/workload-5d8f7c9b64-%07d", podPrefix, namespace, number)
}

// sizingTarget returns the key with many revisions if there is one, and otherwise a random key.
func sizingTarget() string {
	if *hotRevisions > 0 {
		return sizingKey(0)
	}
	return sizingKey(rand.Intn(*existingKeys))
}

// sizingFill adds keys.
func sizingFill() {
	clients := connect(1)
	load := bulkLoad{
		key:        func(number int) string { return sizingKey(*existingKeys + number) },
		count:      *newKeys,
		valueBytes: *sizingValueBytes,
		keysPerTxn: *keysPerTxn,
		workers:    3,
	}
	measureCold(func(time.Duration) { load.run(clients) })
}

// sizingRevisions overwrites key 0 with small values. A transaction may write a key only once, so
// each revision takes a request.
func sizingRevisions() {
	clients := connect(4)
	var sequence atomic.Int64
	overwrite := func(ctx context.Context, worker int) error {
		_, err := put(ctx, clients.of(worker), sizingKey(0), 16)
		return err
	}
	measureCold(func(time.Duration) {
		concurrently(512, func(worker int) {
			for sequence.Add(1) <= int64(*hotRevisions) && attempt(overwrite, worker) {
				operations.Add(1)
			}
		})
	})
}

// timeSequentially measures requests that one client sends one at a time.
func timeSequentially(request func(ctx context.Context, client *clientv3.Client) error) {
	client := must(dial(0))
	measure(closedLoop(1, func(ctx context.Context, _ int) error { return request(ctx, client) }))
}

func sizingGets() {
	timeSequentially(func(ctx context.Context, client *clientv3.Client) error {
		return get(ctx, client, sizingTarget(), 0)
	})
}

func sizingPuts() {
	timeSequentially(func(ctx context.Context, client *clientv3.Client) error {
		_, err := put(ctx, client, sizingTarget(), *sizingValueBytes)
		return err
	})
}

// sizingPages reads pages that start at sizingTarget. Each response also counts the keys after it.
func sizingPages() {
	toEnd := clientv3.WithRange(clientv3.GetPrefixRangeEnd(podPrefix))
	timeSequentially(func(ctx context.Context, client *clientv3.Client) error {
		first := sizingTarget()
		response, err := client.Get(ctx, first, toEnd, clientv3.WithLimit(pageKeys))
		if err != nil {
			return err
		}
		kvs := response.Kvs
		complete := len(kvs) == pageKeys || int64(len(kvs)) == response.Count
		if len(kvs) == 0 || !complete || string(kvs[0].Key) != first {
			return incorrect("the page from %q has wrong keys", first)
		}
		for _, kv := range kvs {
			if err := verify(kv); err != nil {
				return err
			}
		}
		return nil
	})
}

func sizingCounts() {
	timeSequentially(func(ctx context.Context, client *clientv3.Client) error {
		return verifyPodCount(ctx, client, *existingKeys)
	})
}
