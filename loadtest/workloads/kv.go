// The cells of single gets, puts and transactions.

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
)

const (
	smallKeyCount   = 10_000
	smallValueBytes = 256
)

var (
	smallKey         = numbered("/app/%05d")
	errCompareFailed = errors.New("the compare of a transaction failed")
)

// fillSmallKeys writes the keys that gets reads. It pauses, because etcd 3.4 copies its write
// buffer for each read, and that buffer stays as large as a burst of writes has made it.
func fillSmallKeys() {
	bulkLoad{
		key:        smallKey,
		count:      smallKeyCount,
		valueBytes: smallValueBytes,
		keysPerTxn: 100,
		workers:    1,
		pause:      10 * time.Millisecond,
	}.run(connect(3))
}

// gets reads random keys, and overwrites the key instead in putPercent of the operations.
// With fewer workers than connections, each worker uses all connections.
func gets(connections, workers, putPercent int, options ...clientv3.OpOption) {
	clients := connect(connections)
	written := make([]atomic.Int64, smallKeyCount)
	measure(closedLoop(workers, func(ctx context.Context, worker int) error {
		number := rand.Intn(smallKeyCount)
		client := clients.of(worker)
		if workers < connections {
			client = clients.of(number)
		}
		if rand.Intn(100) >= putPercent {
			return get(ctx, client, smallKey(number), written[number].Load(), options...)
		}
		revision, err := put(ctx, client, smallKey(number), smallValueBytes)
		written[number].Store(revision)
		return err
	}))
}

// getsOnNewConnections opens a connection for each get.
func getsOnNewConnections() {
	measure(closedLoop(6, func(ctx context.Context, worker int) error {
		client, err := dial(worker)
		if err != nil {
			return err
		}
		defer client.Close()
		return get(ctx, client, smallKey(rand.Intn(smallKeyCount)), 0)
	}))
}

// puts writes new keys in ascending order. Afterwards it reads the last key of some workers from
// another member. With fewer workers than connections, each worker uses all connections.
func puts(connections, workers, size int, key keySpace) {
	const checkedWorkers = 16
	clients := connect(connections)
	lastKeys := make([]string, workers)
	lastRevisions := make([]int64, workers)
	var sequence atomic.Int64
	measure(closedLoop(workers, func(ctx context.Context, worker int) error {
		number := int(sequence.Add(1))
		client := clients.of(worker)
		if workers < connections {
			client = clients.of(number)
		}
		revision, err := put(ctx, client, key(number), size)
		if err != nil {
			return err
		}
		if revision <= lastRevisions[worker] {
			return incorrect("revision %d came after %d", revision, lastRevisions[worker])
		}
		lastKeys[worker] = key(number)
		lastRevisions[worker] = revision
		return nil
	}))
	readBack := func(ctx context.Context, worker int) error {
		return get(ctx, clients.of(worker+1), lastKeys[worker], lastRevisions[worker])
	}
	for worker := 0; worker < workers && worker < checkedWorkers; worker++ {
		if lastKeys[worker] != "" {
			attempt(readBack, worker)
		}
	}
}

// steadyPuts sends the load of `etcdctl check perf --load=m`.
func steadyPuts() {
	clients := connect(99)
	var sequence atomic.Int64
	measure(fixedRate(1000, func(ctx context.Context, number int) error {
		key := fmt.Sprintf("/etcdctl-check-perf/%08x%0248d", rand.Uint32(), sequence.Add(1))
		_, err := put(ctx, clients.of(number), key, 1024)
		return err
	}))
}

// transactions sends transactions of two compares, four puts, a delete and two gets.
func transactions() {
	const workers = 64
	clients := connect(15)
	lastRevisions := make([]int64, workers)
	run := runID()
	measure(closedLoop(workers, func(ctx context.Context, worker int) error {
		key := numbered(fmt.Sprintf("/app/txn-%06d/%02d/%%d", run, worker))
		// One of the keys 3 and 4 is written, and the other is deleted.
		coin := rand.Intn(2)
		var then []clientv3.Op
		for _, number := range []int{0, 1, 2, 3 + coin} {
			then = append(then, clientv3.OpPut(key(number), newValue(key(number), smallValueBytes)))
		}
		then = append(then, clientv3.OpDelete(key(4-coin)))
		then = append(then, clientv3.OpGet(key(0)), clientv3.OpGet(key(1)))
		response, err := clients.of(worker).Txn(ctx).
			If(unchanged(key(0), lastRevisions[worker]), unchanged(key(1), lastRevisions[worker])).
			Then(then...).
			Else(clientv3.OpGet(key(0))).
			Commit()
		if err != nil {
			return err
		}
		kvs := response.Responses[len(response.Responses)-1].GetResponseRange().GetKvs()
		if len(kvs) == 1 {
			lastRevisions[worker] = kvs[0].ModRevision
		}
		if !response.Succeeded {
			return errCompareFailed
		}
		complete := len(response.Responses) == len(then) && len(kvs) == 1
		if !complete || kvs[0].ModRevision != response.Header.Revision {
			return incorrect("a transaction does not see its own write")
		}
		recordWrite(4 * smallValueBytes)
		return verify(kvs[0])
	}))
}

// readTransactions sends transactions that each get the same keys, one by one.
func readTransactions(keyCount, size int) {
	clients := connect(6)
	key := numbered("/app/txn-read/%03d")
	bulkLoad{key: key, count: keyCount, valueBytes: size, keysPerTxn: 8, workers: 1}.run(clients)
	var reads []clientv3.Op
	for number := 0; number < keyCount; number++ {
		reads = append(reads, clientv3.OpGet(key(number)))
	}
	measure(closedLoop(12, func(ctx context.Context, worker int) error {
		response, err := clients.of(worker).Txn(ctx).Then(reads...).Commit()
		if err != nil {
			return err
		}
		if len(response.Responses) != keyCount {
			return incorrect("a transaction has %d responses", len(response.Responses))
		}
		for number, read := range reads {
			kvs := response.Responses[number].GetResponseRange().GetKvs()
			if len(kvs) != 1 || !bytes.Equal(kvs[0].Key, read.KeyBytes()) || verify(kvs[0]) != nil {
				return incorrect("%q is missing or damaged", read.KeyBytes())
			}
		}
		return nil
	}))
}

// unchanged returns the condition that a key was last written at the revision, or is absent for 0.
func unchanged(key string, revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision(key), "=", revision)
}

// runID returns a number that separates the keys of this run from those of earlier cells.
func runID() int64 {
	return time.Now().UnixNano() % 1e6
}
