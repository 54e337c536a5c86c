// The cell that measures small requests during a large compaction.

package main

import (
	"context"
	"time"

	"go.etcd.io/etcd/clientv3"
)

// compaction removes 20,000 old values at once, as Kubernetes does every five minutes. Servers do
// that in the background, so the measurement lasts until they are idle again. The latencies are
// those of 50 small puts a second, whose CPU time is included.
func compaction() {
	const (
		oldValues     = 20_000
		keyCount      = 1000
		oldValueBytes = 2000
	)
	clients := connect(3)
	key := numbered("/registry/leases/node-%04d")
	bulkLoad{
		key:        func(number int) string { return key(number % keyCount) },
		count:      oldValues + keyCount,
		valueBytes: oldValueBytes,
		keysPerTxn: 50,
		workers:    3,
	}.run(clients)
	revision := awaitApplied().Revision
	smallPuts := fixedRate(50, func(ctx context.Context, number int) error {
		_, err := put(ctx, clients.of(number), "/app/small", smallValueBytes)
		return err
	})
	compact := func(ctx context.Context, _ int) error {
		_, err := clients[0].Compact(ctx, revision, clientv3.WithCompactPhysical())
		return err
	}
	measureCold(func(duration time.Duration) {
		together(smallPuts, func(time.Duration) { attempt(compact, 0) })(duration)
		repeatUntilIdle(smallPuts)
		operations.Store(oldValues)
		valueBytes.Store(oldValues * oldValueBytes)
	})
	if _, err := clients[1].Get(background, key(0), clientv3.WithRev(revision-1)); err == nil {
		record(incorrect("a compacted revision can be read"))
	}
	attempt(func(ctx context.Context, _ int) error { return get(ctx, clients[2], key(0), 0) }, 0)
}

// repeatUntilIdle runs the workload in intervals, until the members use little CPU time in one.
func repeatUntilIdle(run workload) {
	const (
		interval       = 500 * time.Millisecond
		maxIntervals   = 30
		idleCPUSeconds = 0.15
	)
	before := 0.0
	for count := 0; count < maxIntervals && totalCPUSeconds()-before > idleCPUSeconds; count++ {
		before = totalCPUSeconds()
		run(interval)
	}
}

func totalCPUSeconds() (total float64) {
	members, _ := memberUsage()
	for _, used := range members {
		total += used
	}
	return total
}
