// The cells of leases and locks.

package main

import (
	"context"
	"fmt"
	"math/rand"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
)

// leaseLifecycles grants a lease, attaches a key to it, renews it and revokes it.
func leaseLifecycles() {
	const (
		prefix     = "/app/service/"
		ttlSeconds = 60
	)
	clients := connect(15)
	measure(closedLoop(64, func(ctx context.Context, worker int) error {
		client := clients.of(worker)
		lease, err := client.Grant(ctx, ttlSeconds)
		if err != nil {
			return err
		}
		key := fmt.Sprintf("%s%x", prefix, lease.ID)
		if _, err := put(ctx, client, key, smallValueBytes, clientv3.WithLease(lease.ID)); err != nil {
			return err
		}
		renewal, err := client.KeepAliveOnce(ctx, lease.ID)
		if err != nil {
			return err
		}
		if renewal.TTL != ttlSeconds {
			return incorrect("a lease was renewed to %d s", renewal.TTL)
		}
		if _, err := client.Revoke(ctx, lease.ID); err != nil {
			return err
		}
		revisions.Add(1)
		return nil
	}))
	left := must(clients[0].Get(background, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly()))
	if left.Count > outcome.Errors {
		record(incorrect("%d keys have outlived their leases", left.Count))
	}
}

// keepAlives renews 1,024 leases on 64 streams.
func keepAlives() {
	const (
		streamCount     = 64
		leasesPerStream = 16
		ttlSeconds      = 3600
	)
	clients := connect(15)
	var streams [streamCount]pb.Lease_LeaseKeepAliveClient
	var leases [streamCount][leasesPerStream]int64
	concurrently(streamCount, func(worker int) {
		client := clients.of(worker)
		service := pb.NewLeaseClient(client.ActiveConnection())
		streams[worker] = must(service.LeaseKeepAlive(clientv3.WithRequireLeader(background)))
		for number := range leases[worker] {
			leases[worker][number] = int64(must(client.Grant(background, ttlSeconds)).ID)
		}
	})
	awaitApplied()
	measure(closedLoop(streamCount, func(_ context.Context, worker int) error {
		id := leases[worker][rand.Intn(leasesPerStream)]
		if err := streams[worker].Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
			return err
		}
		response, err := streams[worker].Recv()
		if err == nil && (response.ID != id || response.TTL != ttlSeconds) {
			return incorrect("lease %x was renewed to %d s", response.ID, response.TTL)
		}
		return err
	}))
}

// locks has 30 sessions contend for one mutex, and checks that only one holds it at a time.
func locks() {
	const sessions = 30
	clients := connect(sessions)
	var mutexes [sessions]*concurrency.Mutex
	concurrently(sessions, func(worker int) {
		session := must(concurrency.NewSession(clients[worker]))
		mutexes[worker] = concurrency.NewMutex(session, "/app/lock")
	})
	var holders atomic.Int64
	contend := closedLoop(sessions, func(ctx context.Context, worker int) error {
		if err := mutexes[worker].Lock(ctx); err != nil {
			return err
		}
		shared := holders.Add(1) > 1
		time.Sleep(50 * time.Microsecond)
		holders.Add(-1)
		if err := mutexes[worker].Unlock(ctx); err != nil {
			return err
		}
		if shared {
			return incorrect("two sessions held the lock")
		}
		return nil
	})
	// The mutex writes its keys itself, so the number of revisions is not checked.
	contend(warmUpDuration)
	measureUsage(contend)
}
