// The cells of watches. In them, an operation is an event that a watcher received, or else a put.

package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
)

const timestampBytes = 8

// watchers spreads 1,000 watchers over the keys, each with a separate stream. The writers stay at
// most maxPutsAhead ahead of them. A latency runs from before the put until the event arrives.
func watchers(keyCount, writers, maxPutsAhead int) {
	const watcherCount = 1000
	watchClients := connect(99)
	writeClients := connect(3)
	key := numbered(fmt.Sprintf("/app/watched-%d/%%04d", keyCount))
	var received, sent atomic.Int64
	concurrently(watcherCount, func(number int) {
		watched := key(number % keyCount)
		watcher := clientv3.NewWatcher(watchClients.of(number))
		responses := watcher.Watch(background, watched, clientv3.WithCreatedNotify())
		if first := <-responses; !first.Created || first.Err() != nil {
			exitOn(fmt.Errorf("a watch was not created: %v", first.Err()))
		}
		go timeEvents(watched, responses, &received)
	})
	awaitBacklog := func(maxPuts int) bool {
		return awaitEvents(func() bool {
			return received.Load() >= (sent.Load()-int64(maxPuts))*int64(watcherCount/keyCount)
		})
	}
	write := func(ctx context.Context, worker int) error {
		value := binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixNano()))
		value = append(value, noise[:smallValueBytes-timestampBytes]...)
		client := writeClients.of(worker + int(sent.Load()))
		_, err := client.Put(ctx, key(rand.Intn(keyCount)), string(value))
		if err == nil {
			sent.Add(1)
			revisions.Add(1)
		}
		return err
	}
	measure(func(duration time.Duration) {
		end := time.Now().Add(duration)
		concurrently(writers, func(worker int) {
			for time.Now().Before(end) && awaitBacklog(maxPutsAhead) {
				attempt(write, worker)
			}
		})
		awaitBacklog(0)
	})
}

// timeEvents checks that each version of the key arrives once, and records the age of its value.
func timeEvents(key string, responses clientv3.WatchChan, received *atomic.Int64) {
	var version int64
	for response := range responses {
		record(response.Err())
		for _, event := range response.Events {
			kv := event.Kv
			if kv.Version == version+1 && string(kv.Key) == key && len(kv.Value) == smallValueBytes {
				written := int64(binary.BigEndian.Uint64(kv.Value))
				recordLatency(time.Duration(time.Now().UnixNano() - written))
				operations.Add(1)
			} else {
				record(incorrect("an event is missing, is duplicated, or belongs to another key"))
			}
			version = kv.Version
			received.Add(1)
		}
	}
}

// watchedPuts has 50 writers put one key, whose watches are spread over the streams. The writers
// stay at most 100 puts ahead of the events, so a server gains nothing by leaving those for later.
func watchedPuts(watchCount, streamCount int) {
	const maxPutsAhead = 100
	watchClients := connect(30)
	writeClients := connect(3)
	key := fmt.Sprintf("/app/watched-%06d", runID())
	var received, sent atomic.Int64
	concurrently(len(watchClients), func(client int) {
		for number := client; number < streamCount; number += len(watchClients) {
			share := (watchCount + number) / streamCount
			go countEvents(openWatches(watchClients[client], key, share), &received)
		}
	})
	awaitBacklog := func(maxPuts int64) bool {
		return awaitEvents(func() bool {
			return received.Load() >= (sent.Load()-maxPuts)*int64(watchCount)
		})
	}
	write := closedLoop(50, func(ctx context.Context, worker int) error {
		awaitBacklog(maxPutsAhead)
		_, err := put(ctx, writeClients.of(worker), key, smallValueBytes)
		if err == nil {
			sent.Add(1)
		}
		return err
	})
	measure(func(duration time.Duration) {
		write(duration)
		awaitBacklog(0)
	})
}

// openWatches returns a stream with watches of one key. clientv3's Watcher would take more CPU time
// for so many than the servers do.
func openWatches(client *clientv3.Client, key string, count int) pb.Watch_WatchClient {
	stream := must(pb.NewWatchClient(client.ActiveConnection()).Watch(background))
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}
	for number := 0; number < count; number++ {
		exitOn(stream.Send(&pb.WatchRequest{RequestUnion: create}))
		if response := must(stream.Recv()); response.Canceled {
			exitOn(fmt.Errorf("a watch was not created: %s", response.CancelReason))
		}
	}
	return stream
}

// countEvents checks that each watch of the stream gets each version of its key once.
func countEvents(stream pb.Watch_WatchClient, received *atomic.Int64) {
	versions := map[int64]int64{}
	for {
		response, err := stream.Recv()
		if !record(err) {
			return
		}
		version := versions[response.WatchId]
		for _, event := range response.Events {
			if event.Kv.Version != version+1 {
				record(incorrect("an event is missing or duplicated"))
			}
			version = event.Kv.Version
		}
		versions[response.WatchId] = version
		received.Add(int64(len(response.Events)))
	}
}

// catchUp has six watchers with prev_kv read 10,000 past revisions.
func catchUp() {
	const (
		prefix        = "/app/past/"
		pastRevisions = 10_000
	)
	clients := connect(6)
	start := awaitApplied().Revision
	key := numbered(prefix + "%04d")
	var sequence atomic.Int64
	concurrently(100, func(worker int) {
		for number := sequence.Add(1); number <= pastRevisions; number = sequence.Add(1) {
			must(put(background, clients.of(worker), key(int(number)%1000), 1000))
		}
	})
	replay := func(ctx context.Context, worker int) error {
		began := time.Now()
		revision := start
		responses := clients[worker].Watch(
			ctx, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(start+1),
		)
		for response := range responses {
			for _, event := range response.Events {
				revision++
				intact := verify(event.Kv) == nil && (event.IsCreate() || verify(event.PrevKv) == nil)
				if event.Kv.ModRevision != revision || !intact {
					return incorrect("revision %d differs from what was written", revision)
				}
			}
			if revision == start+pastRevisions {
				operations.Add(pastRevisions)
				recordLatency(time.Since(began))
				return nil
			}
		}
		return fmt.Errorf("a watch ended after %d of %d events", revision-start, pastRevisions)
	}
	measureCold(func(time.Duration) {
		concurrently(len(clients), func(worker int) { attempt(replay, worker) })
	})
}
