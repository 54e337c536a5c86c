// The cells that write and read 50,000 pods of 3 KB.

package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
)

const (
	podPrefix = "/registry/pods/"
	podCount  = 50_000
	podBytes  = 3000
	pageKeys  = 500
)

// podKey returns keys that sort in the order of their numbers.
func podKey(number int) string {
	return fmt.Sprintf("%snamespace-%03d/workload-5d8f7c9b64-%05d", podPrefix, number/100, number)
}

// fillPods writes the pods in random order, so that neighbouring keys are far apart on disk.
func fillPods() {
	clients := connect(3)
	order := rand.New(rand.NewSource(1)).Perm(podCount)
	load := bulkLoad{
		key:        func(number int) string { return podKey(order[number]) },
		count:      podCount,
		valueBytes: podBytes,
		keysPerTxn: 25,
		workers:    6,
	}
	measureCold(func(time.Duration) { load.run(clients) })
}

// measureWithUpdates measures reads while pods are updated. The updates count only as CPU time.
func measureWithUpdates(clients pool, updatesPerSecond int, reads workload) {
	update := func(ctx context.Context, number int) error {
		_, err := put(ctx, clients.of(number), podKey(rand.Intn(podCount)), podBytes)
		return err
	}
	measure(together(reads, openLoop(updatesPerSecond, update, func(time.Duration) {})))
	outcome.ValueBytes = 0
}

// verifyList returns an error unless the response has `length` pods, starting with number `first`.
func verifyList(response *clientv3.GetResponse, first, length int, withValues bool) error {
	kvs := response.Kvs
	more := first+length < podCount
	if len(kvs) != length || response.Count != int64(podCount-first) || response.More != more {
		return incorrect(
			"a list from %d has %d keys, count %d, more %v",
			first, len(kvs), response.Count, response.More,
		)
	}
	if string(kvs[0].Key) != podKey(first) || string(kvs[length-1].Key) != podKey(first+length-1) {
		return incorrect("a list has wrong keys")
	}
	for index, kv := range kvs {
		if index > 0 && bytes.Compare(kvs[index-1].Key, kv.Key) >= 0 {
			return incorrect("a list is not sorted")
		}
		if withValues && verify(kv) != nil || !withValues && len(kv.Value) > 0 {
			return incorrect("a list has wrong values")
		}
	}
	return nil
}

// listPages reads all pages at the revision of the first, as Kubernetes' pager does.
func listPages(withValues bool) {
	const workers = 6
	clients := connect(workers)
	positions := make([]int, workers)
	listRevisions := make([]int64, workers)
	for worker := range positions {
		positions[worker] = worker * 16 * pageKeys // spreads the workers over the 100 pages
	}
	readPage := func(ctx context.Context, worker int) error {
		options := []clientv3.OpOption{
			clientv3.WithRange(clientv3.GetPrefixRangeEnd(podPrefix)),
			clientv3.WithLimit(pageKeys),
			clientv3.WithRev(listRevisions[worker]),
		}
		if !withValues {
			options = append(options, clientv3.WithKeysOnly())
		}
		first := positions[worker]
		response, err := clients.of(worker).Get(ctx, podKey(first), options...)
		if err != nil {
			return err
		}
		positions[worker] = (first + pageKeys) % podCount
		if positions[worker] == 0 {
			listRevisions[worker] = 0
		} else if listRevisions[worker] == 0 {
			listRevisions[worker] = response.Header.Revision
		}
		return verifyList(response, first, pageKeys, withValues)
	}
	measureWithUpdates(clients, 10, closedLoop(workers, readPage))
}

// countPods counts all pods.
func countPods() {
	clients := connect(6)
	measureWithUpdates(clients, 10, closedLoop(6, func(ctx context.Context, worker int) error {
		return verifyPodCount(ctx, clients.of(worker), podCount)
	}))
}

func verifyPodCount(ctx context.Context, client *clientv3.Client, expected int) error {
	response, err := client.Get(ctx, podPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err == nil && response.Count != int64(expected) {
		return incorrect("the count is %d instead of %d", response.Count, expected)
	}
	return err
}

// getPods reads random pods.
func getPods() {
	clients := connect(15)
	measureWithUpdates(clients, 100, closedLoop(64, func(ctx context.Context, worker int) error {
		return get(ctx, clients.of(worker), podKey(rand.Intn(podCount)), 0)
	}))
}

// listAllPods reads all 150 MB in one response, once from each member so that the leader is among
// them. These lists are the operations. The latencies are those of concurrent small requests.
func listAllPods() {
	clients := connect(3)
	listers := connect(3)
	must(put(background, clients[0], "/app/small", smallValueBytes))
	measureCold(func(time.Duration) {
		var done atomic.Bool
		go func() {
			defer done.Store(true)
			for _, lister := range listers {
				ctx, cancel := context.WithTimeout(background, 3*requestTimeout)
				response, err := lister.Get(ctx, podPrefix, clientv3.WithPrefix())
				cancel()
				if record(err) && record(verifyList(response, 0, podCount, true)) {
					operations.Add(1)
				}
			}
		}()
		sendSmallRequestsUntil(&done, clients)
	})
	outcome.ValueBytes = 0
}

// sendSmallRequestsUntil alternates between gets and puts, and starts one every 5 ms.
func sendSmallRequestsUntil(done *atomic.Bool, clients pool) {
	request := func(ctx context.Context, number int) error {
		if number%2 == 0 {
			return get(ctx, clients.of(number), "/app/small", 0)
		}
		_, err := put(ctx, clients.of(number), "/app/small", smallValueBytes)
		return err
	}
	var running sync.WaitGroup
	for number := 0; !done.Load(); number++ {
		running.Add(1)
		go func(number int, sent time.Time) {
			defer running.Done()
			if attempt(request, number) {
				recordLatency(time.Since(sent))
			}
		}(number, time.Now())
		time.Sleep(5 * time.Millisecond)
	}
	running.Wait()
}
