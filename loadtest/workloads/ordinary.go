// Generates the ordinary loads that fairness must not harm.

package main

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"google.golang.org/grpc"
)

var (
	api       = flag.String("api", "grpc", "grpc, json or v2")
	addresses = flag.Int("addresses", 1, "the number of client addresses")
	rate      = flag.Int("rate", 0, "requests a second; 0 measures the capacity")
	addModest = flag.Bool("modest", false, "add a client that sends five writes a second")
)

func init() {
	cells["ordinary"] = ordinaryLoad
	cells["slower-txns"] = func() { txnsAndLocalGets(fixedRate, unmeasured) }
	cells["slower-gets"] = func() { txnsAndLocalGets(unmeasured, fixedRate) }
	cells["busy-alone"] = func() { measureUsage(busyClient()) }
	cells["busy-probed"] = func() { measureUsage(together(busyClient(), monitoring())) }
	cells["replay-prev-kv"] = func() { watchBesideReplay(1, clientv3.WithPrevKV()) }
	cells["replay-prefix"] = func() { watchBesideReplay(200) }
	cells["abandoned-lists"] = abandonedLists
	cells["leaked-watches"] = leakedWatches
}

func unmeasured(perSecond int, do operation) workload {
	return openLoop(perSecond, do, func(time.Duration) {})
}

// monitoring probes each member every second, and scrapes it every three.
func monitoring() workload {
	var members []*flooder
	for member := range endpoints {
		members = append(members, connectFrom("127.0.0.3", member, 0))
	}
	ask := func(path string) operation {
		return func(ctx context.Context, number int) error {
			return members[number%len(members)].send(ctx, http.MethodGet, path, "")
		}
	}
	return together(unmeasured(len(members), ask("/health")), unmeasured(1, ask("/metrics")))
}

func clientAddress(number int) string {
	return fmt.Sprintf("127.0.1.%d", number+1)
}

// ordinaryLoad sends six writes for each linearizable read. The first address uses the leader.
func ordinaryLoad() {
	leader := findLeader()
	clients := make([]*flooder, *addresses)
	for number := range clients {
		clients[number] = connectFrom(clientAddress(number), leader+number, 1)
	}
	exitOn(clients[0].write(background, "/read"))
	var sent atomic.Int64
	request := func(ctx context.Context, number int) error {
		client := clients[number%len(clients)]
		if sent.Add(1)%7 == 0 {
			return client.read(ctx, "/read")
		}
		return client.write(ctx, anyFloodKey())
	}
	load := fixedRate(*rate, request)
	if *rate == 0 {
		load = closedLoop(1000, request)
	}
	if *addModest {
		modest := connectFrom("127.0.0.4", leader, 1)
		write := func(ctx context.Context, _ int) error { return modest.write(ctx, "/modest") }
		load = together(load, unmeasured(5, write))
	}
	measureUsage(together(load, monitoring()))
}

func (f *flooder) write(ctx context.Context, key string) error {
	switch *api {
	case "json":
		return f.putJSON(ctx, key)
	case "v2":
		return f.putV2(ctx, key)
	}
	_, err := put(ctx, f.clients[0], key, 256)
	return err
}

func (f *flooder) read(ctx context.Context, key string) error {
	switch *api {
	case "json":
		return f.send(ctx, http.MethodPost, "/v3/kv/range", fmt.Sprintf(`{"key":%q}`, encodeBase64(key)))
	case "v2":
		return f.send(ctx, http.MethodGet, "/v2/keys"+key+"?quorum=true", "")
	}
	return get(ctx, f.clients[0], key, 0)
}

func txnsAndLocalGets(txns, gets func(int, operation) workload) {
	leader := findLeader()
	var clients pool
	for number := 0; number < 3; number++ {
		clients = append(clients, connectFrom(clientAddress(number), leader, 1).clients[0])
	}
	must(put(background, clients[0], "/read", 256))
	txn := func(ctx context.Context, number int) error {
		key := anyFloodKey()
		guard := clientv3.Compare(clientv3.Version("/read"), ">", 0)
		write := clientv3.OpPut(key, newValue(key, 4000))
		_, err := clients.of(number).Txn(ctx).If(guard).Then(write).Else(clientv3.OpGet(key)).Commit()
		return err
	}
	localGet := func(ctx context.Context, number int) error {
		return get(ctx, clients.of(number), "/read", 0, clientv3.WithSerializable())
	}
	measureUsage(together(txns(600, txn), gets(30, localGet), monitoring()))
}

func busyClient() workload {
	f := newFlooder()
	return closedLoop(300, func(ctx context.Context, _ int) error { return f.putJSON(ctx, anyFloodKey()) })
}

// openWatches creates watches on one stream, and discards their responses.
func (f *flooder) openWatches(count int, request func(number int) *pb.WatchCreateRequest) {
	watch := pb.NewWatchClient(f.clients[0].ActiveConnection())
	stream := must(watch.Watch(background, grpc.MaxCallRecvMsgSize(1<<30)))
	var answered atomic.Int64
	go func() {
		for response, err := stream.Recv(); record(err); response, err = stream.Recv() {
			if response.Created {
				answered.Add(1)
			}
		}
	}()
	for number := 0; number < count; number++ {
		create := &pb.WatchRequest_CreateRequest{CreateRequest: request(number)}
		exitOn(stream.Send(&pb.WatchRequest{RequestUnion: create}))
	}
	awaitEvents(func() bool { return answered.Load() == int64(count) })
}

// watchBesideReplay measures from a put to its events. The keys' previous values are old.
func watchBesideReplay(watches int, options ...clientv3.OpOption) {
	const rows, replays, keysPerTxn = 100_000, 300, 100
	f := newFlooder()
	current := numbered("/current/%04d")
	old := func(number int) string { return fmt.Sprintf("/old/%03d/%d", number%replays, number) }
	bulkLoad{key: current, count: 1000, valueBytes: 100, keysPerTxn: keysPerTxn, workers: 1}.run(f.clients)
	bulkLoad{key: old, count: rows, valueBytes: 100, keysPerTxn: keysPerTxn, workers: 8}.run(f.clients)

	client := must(dial(findLeader()))
	options = append(options, clientv3.WithPrefix())
	var missing atomic.Int64
	for count := 0; count < watches; count++ {
		go func(responses clientv3.WatchChan) {
			for response := range responses {
				for _, event := range response.Events {
					sent := must(strconv.ParseInt(string(event.Kv.Value), 10, 64))
					recordLatency(time.Since(time.Unix(0, sent)))
					missing.Add(-1)
				}
			}
		}(client.Watch(background, "/current/", options...))
	}
	replay := func(time.Duration) {
		f.openWatches(replays, func(number int) *pb.WatchCreateRequest {
			prefix := fmt.Sprintf("/old/%03d/", number)
			end := clientv3.GetPrefixRangeEnd(prefix)
			start := int64(1 + number*rows/keysPerTxn/replays)
			return &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(end), StartRevision: start}
		})
	}
	measureUsage(together(replay, unmeasured(20, func(ctx context.Context, number int) error {
		missing.Add(int64(watches))
		_, err := client.Put(ctx, current(number), fmt.Sprint(time.Now().UnixNano()))
		return err
	})))
	awaitEvents(func() bool { return missing.Load() == 0 })
}

// abandonedLists asks for 5 MB 60 times a second, and gives each request up after a second.
func abandonedLists() {
	const workers, keys = 200, 28_000
	f := newFlooder()
	concurrently(workers, func(worker int) {
		for number := worker; number < keys; number += workers {
			exitOn(f.putV2(background, floodKey(number)))
		}
	})
	measureUsage(unmeasured(60, func(ctx context.Context, _ int) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if err := f.send(ctx, http.MethodGet, "/v2/keys/flood?recursive=true", ""); ctx.Err() == nil {
			return err
		}
		return nil
	}))
}

// leakedWatches measures how long another client takes to create a watch.
func leakedWatches() {
	newFlooder().openWatches(11_000, func(int) *pb.WatchCreateRequest {
		return &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}} // This means all keys.
	})
	stream := must(pb.NewWatchClient(must(dial(findLeader())).ActiveConnection()).Watch(background))
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("/k")}}
	measureUsage(func(time.Duration) {
		for count := 0; count < 200; count++ {
			start := time.Now()
			exitOn(stream.Send(&pb.WatchRequest{RequestUnion: create}))
			if response := must(stream.Recv()); response.Canceled {
				record(fmt.Errorf("a watch was rejected: %s", response.CancelReason))
			}
			recordLatency(time.Since(start))
		}
	})
}
