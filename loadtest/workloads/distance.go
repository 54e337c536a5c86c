// Measures lone large puts at the leader, with pauses in which a sender's window can shrink.

package main

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
)

const (
	distantValueBytes = 1_000_000
	distantPause      = 400 * time.Millisecond
	distantWarmUps    = 3 // puts, after which TCP and the servers know the link
)

func init() {
	cells["distant-put"] = distantPuts
}

// leaderStore returns the store of the member that leads.
func leaderStore() v3Store {
	for member := 0; ; member++ {
		store := newV3Store(member)
		maintenance := pb.NewMaintenanceClient(store.client.ActiveConnection())
		status := must(maintenance.Status(background, &pb.StatusRequest{}))
		if status.Leader == status.Header.MemberId {
			return store
		}
	}
}

func distantPuts() {
	client := leaderStore().client
	putLarge := func(ctx context.Context, _ int) error {
		_, err := put(ctx, client, "/distant", distantValueBytes)
		return err
	}
	for count := 0; count < distantWarmUps; count++ {
		attempt(putLarge, 0)
		time.Sleep(distantPause)
	}
	measureCold(func(duration time.Duration) {
		for end := time.Now().Add(duration); time.Now().Before(end); {
			time.Sleep(distantPause)
			start := time.Now()
			if attempt(putLarge, 0) {
				operations.Add(1)
				recordLatency(time.Since(start))
			}
		}
	})
}
