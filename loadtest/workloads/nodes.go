// The cells that model the load of a Kubernetes cluster with a given number of nodes.

package main

import (
	"context"
	"flag"
	"fmt"
	"hash/crc32"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/mvcc/mvccpb"
)

var nodeCount = flag.Int("nodes", 5000, "the size of the modelled cluster")

const (
	apiServerCount         = 3
	podsPerNode            = 30
	secondsPerLeaseRenewal = 10
	nodesPerPodChange      = 50 // in each second
	keysOnlyPageKeys       = 50_000
)

// A resource is one kind of object. Each API server has a connection and a watch for it.
type resource struct {
	prefix     string
	valueBytes int
	clients    pool
	objects    []*guardedObject
	updates    atomic.Int64
	written    atomic.Int64
	received   atomic.Int64
}

// A guardedObject has one update in flight at a time.
type guardedObject struct {
	sync.Mutex
	object
}

func newResource(name string, valueBytes int) *resource {
	prefix := "/registry/" + name + "/"
	return &resource{prefix: prefix, valueBytes: valueBytes, clients: connect(apiServerCount)}
}

func leasesAndPods() (leases, pods *resource) {
	return newResource("leases", 500), newResource("pods", 5000)
}

// key scatters consecutive numbers, so that neighbouring keys are far apart on disk.
func (kind *resource) key(number int) string {
	hash := crc32.ChecksumIEEE([]byte(fmt.Sprint(number)))
	return fmt.Sprintf("%snamespace-%03d/workload-%08x-%07d", kind.prefix, hash%500, hash, number)
}

// addNodes creates the objects that are missing for the number of nodes.
func addNodes() {
	leases, pods := leasesAndPods()
	leases.growTo(*nodeCount)
	pods.growTo(*nodeCount * podsPerNode)
	awaitApplied()
}

func (kind *resource) count() int {
	all := clientv3.WithPrefix()
	return int(must(kind.clients[0].Get(background, kind.prefix, all, clientv3.WithCountOnly())).Count)
}

func (kind *resource) growTo(count int) {
	existing := kind.count()
	load := bulkLoad{
		key:        func(number int) string { return kind.key(existing + number) },
		count:      count - existing,
		valueBytes: kind.valueBytes,
		keysPerTxn: 100,
		workers:    3,
	}
	load.run(kind.clients)
}

// runNodes measures one period, which has one list of all pods and one compaction.
// The operations and their latencies are the writes.
func runNodes() {
	leases, pods := leasesAndPods()
	events := newResource("events", 700)
	leases.readRevisions()
	pods.readRevisions()
	resources := []*resource{leases, pods, events}
	start := awaitApplied().Revision
	for _, kind := range resources {
		kind.watch(start + 1)
	}
	podChanges := *nodeCount / nodesPerPodChange
	writes := together(
		fixedRate(*nodeCount/secondsPerLeaseRenewal, leases.update),
		fixedRate(podChanges, pods.update),
		fixedRate(podChanges, events.creator()),
	)
	writes(warmUpDuration)
	measureCold(func(period time.Duration) {
		together(writes, pods.listThenCompact)(period)
		for _, kind := range resources {
			awaitEvents(kind.isDelivered)
		}
	})
}

// list calls `visit` with each key, reading all pages at the revision of the first.
func (kind *resource) list(
	client *clientv3.Client, visit func(*mvccpb.KeyValue), options ...clientv3.OpOption,
) error {
	options = append(options, clientv3.WithRange(clientv3.GetPrefixRangeEnd(kind.prefix)))
	from := kind.prefix
	for {
		ctx, cancel := context.WithTimeout(background, requestTimeout)
		response, err := client.Get(ctx, from, options...)
		cancel()
		if err != nil {
			return err
		}
		if from == kind.prefix {
			options = append(options, clientv3.WithRev(response.Header.Revision))
		}
		for _, kv := range response.Kvs {
			visit(kv)
		}
		if !response.More {
			return nil
		}
		// Appending a zero byte gives the next possible key.
		from = string(response.Kvs[len(response.Kvs)-1].Key) + "\x00"
	}
}

func (kind *resource) readRevisions() {
	add := func(kv *mvccpb.KeyValue) {
		current := object{key: string(kv.Key), revision: kv.ModRevision}
		kind.objects = append(kind.objects, &guardedObject{object: current})
	}
	limit := clientv3.WithLimit(keysOnlyPageKeys)
	exitOn(kind.list(kind.clients[0], add, clientv3.WithKeysOnly(), limit))
}

// listThenCompact lists through the leader, which is the worst case. It compacts late in the
// period, so that most of the period's old values are removed during the measurement.
func (kind *resource) listThenCompact(period time.Duration) {
	start := time.Now()
	leader := kind.clients.of(leaderNumber())
	listed := 0
	check := func(kv *mvccpb.KeyValue) {
		listed++
		record(verify(kv))
	}
	err := kind.list(leader, check, clientv3.WithLimit(pageKeys))
	if record(err) && listed != len(kind.objects) {
		record(incorrect("a list has %d of %d objects", listed, len(kind.objects)))
	}
	time.Sleep(time.Until(start.Add(period * 80 / 100)))
	revision := awaitApplied().Revision
	time.Sleep(period * 5 / 100) // lets the watchers pass that revision
	compact := func(ctx context.Context, _ int) error {
		_, err := leader.Compact(ctx, revision)
		return err
	}
	attempt(compact, 0)
}

func leaderNumber() int {
	for number, client := range probes {
		status := must(client.Status(background, endpoints[number]))
		if status.Leader == status.Header.MemberId {
			return number
		}
	}
	exitOn(fmt.Errorf("there is no leader"))
	return 0
}

// update rewrites each object in turn. The prime stride spreads the updates over the key space.
func (kind *resource) update(ctx context.Context, worker int) error {
	const stride = 7919
	target := kind.objects[int(kind.updates.Add(1))*stride%len(kind.objects)]
	target.Lock()
	defer target.Unlock()
	return kind.write(ctx, worker, &target.object)
}

// creator returns an operation that creates an object with a lease, as Kubernetes' Events have.
func (kind *resource) creator() operation {
	lease := clientv3.WithLease(must(kind.clients[0].Grant(background, 3600)).ID)
	var lastNumber atomic.Int64
	lastNumber.Store(awaitApplied().Revision) // exceeds the numbers of all earlier runs
	return func(ctx context.Context, worker int) error {
		return kind.write(ctx, worker, &object{key: kind.key(int(lastNumber.Add(1)))}, lease)
	}
}

func (kind *resource) write(
	ctx context.Context, worker int, target *object, options ...clientv3.OpOption,
) error {
	put := clientv3.OpPut(target.key, newValue(target.key, kind.valueBytes), options...)
	err := target.writeGuarded(ctx, kind.clients.of(worker), kind.valueBytes, put)
	if err == nil {
		kind.written.Add(1)
	}
	return err
}

func (kind *resource) watch(from int64) {
	for _, client := range kind.clients {
		watchObjects(client, kind.prefix, from, new(atomic.Int64), &kind.received)
	}
}

func (kind *resource) isDelivered() bool {
	return kind.received.Load() >= apiServerCount*kind.written.Load()
}
