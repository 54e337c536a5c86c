// Measures a light load on all members while the syncs of some of them are slow.

package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
)

const (
	slowDiskKeys       = 100
	slowDiskValueBytes = 1000
	slowDiskPerSecond  = 100 // puts, and as many gets
)

var (
	slowMembers = flag.String("slow-members", "none", "none, all, follower or leader")
	syncMs      = flag.Float64("sync-ms", 0, "the delay of the slow members' syncs")
	syncFiles   = flag.String("sync-files", "", "each member's file for slow_sync.py")

	slowDiskKey = numbered("/slow/%03d")
)

func init() {
	cells["slow-disk"] = slowDisk
}

// A keyStore is one API of one member. A version is a revision of v3, or an index of v2.
type keyStore interface {
	put(ctx context.Context, key string) (version int64, err error)
	// get is linearizable, and fails if the key was last written before minVersion.
	get(ctx context.Context, key string, minVersion int64) error
}

type v3Store struct{ client *clientv3.Client }

// newV3Store turns off the client's retries of gets, which would hide errors.
func newV3Store(member int) v3Store {
	client := must(dial(member))
	client.KV = clientv3.NewKVFromKVClient(pb.NewKVClient(client.ActiveConnection()), client)
	return v3Store{client}
}

func (store v3Store) put(ctx context.Context, key string) (int64, error) {
	return put(ctx, store.client, key, slowDiskValueBytes)
}

func (store v3Store) get(ctx context.Context, key string, minVersion int64) error {
	return get(ctx, store.client, key, minVersion)
}

type v2Store struct{ *flooder }

type v2Node struct {
	Value         string
	ModifiedIndex int64
}

func (store v2Store) put(ctx context.Context, key string) (int64, error) {
	// Base64 makes four characters of three bytes.
	form := url.Values{"value": {encodeBase64(newValue(key, slowDiskValueBytes/4*3))}}
	node, err := store.call(ctx, http.MethodPut, key, form.Encode())
	return node.ModifiedIndex, err
}

func (store v2Store) get(ctx context.Context, key string, minVersion int64) error {
	node, err := store.call(ctx, http.MethodGet, key+"?quorum=true", "")
	if err == nil && (node.ModifiedIndex < minVersion || len(node.Value) != slowDiskValueBytes) {
		return incorrect("%q is stale or incomplete", key)
	}
	return err
}

func (store v2Store) call(ctx context.Context, method, path, form string) (v2Node, error) {
	address := "http://" + store.endpoint + "/v2/keys" + path
	request := must(http.NewRequestWithContext(ctx, method, address, strings.NewReader(form)))
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response, err := store.web.Do(request)
	if err != nil {
		return v2Node{}, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return v2Node{}, err
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		return v2Node{}, fmt.Errorf("%s: %s", response.Status, body)
	}
	var event struct{ Node v2Node }
	err = json.Unmarshal(body, &event)
	return event.Node, err
}

// slowDisk reports the latencies of puts as usual, and those of gets as GetP90Ms.
func slowDisk() {
	var stores []keyStore
	for member := range endpoints {
		if *api == "v2" {
			stores = append(stores, v2Store{connectFrom("127.0.0.1", member, 0)})
		} else {
			stores = append(stores, newV3Store(member))
		}
	}
	written := make([]atomic.Int64, slowDiskKeys)
	for number := range written {
		store := stores[number%len(stores)]
		written[number].Store(must(store.put(background, slowDiskKey(number))))
		exitOn(store.get(background, slowDiskKey(number), written[number].Load()))
	}
	putAny := func(ctx context.Context, _ int) error {
		number := rand.Intn(slowDiskKeys)
		version, err := stores[rand.Intn(len(stores))].put(ctx, slowDiskKey(number))
		if err == nil {
			written[number].Store(version)
		}
		return err
	}
	getAny := func(ctx context.Context, _ int) error {
		number := rand.Intn(slowDiskKeys)
		return stores[rand.Intn(len(stores))].get(ctx, slowDiskKey(number), written[number].Load())
	}

	var getLatencies []time.Duration
	puts := poisson(slowDiskPerSecond, 1, putAny, func(latency time.Duration) {
		operations.Add(1)
		recordLatency(latency)
	})
	gets := poisson(slowDiskPerSecond, 2, getAny, func(latency time.Duration) {
		operations.Add(1)
		resultLock.Lock()
		defer resultLock.Unlock()
		getLatencies = append(getLatencies, latency)
	})
	files := slowSyncFiles()
	measureUsage(together(puts, gets, func(duration time.Duration) {
		delaySyncs(files, *syncMs)
		time.Sleep(duration)
		delaySyncs(files, 0)
	}))
	outcome.GetP90Ms = percentileMs(getLatencies, 90)
}

// slowSyncFiles returns the files of the members that -slow-members selects.
func slowSyncFiles() []string {
	files := strings.Split(*syncFiles, ",")
	switch *slowMembers {
	case "none":
		return nil
	case "all":
		return files
	case "leader":
		return []string{files[findLeader()]}
	case "follower":
		return []string{files[(findLeader()+1)%len(files)]}
	}
	return must(files, fmt.Errorf("unknown members %q", *slowMembers))
}

// delaySyncs replaces each file atomically, because slow_sync.py may read it at any time.
func delaySyncs(files []string, milliseconds float64) {
	for _, file := range files {
		exitOn(os.WriteFile(file+".new", []byte(fmt.Sprint(milliseconds)), 0o644))
		exitOn(os.Rename(file+".new", file))
	}
}
