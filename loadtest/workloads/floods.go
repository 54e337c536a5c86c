// Measures a modest client while another one floods the cluster from a second address.

package main

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"time"

	"go.etcd.io/etcd/clientv3"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	"google.golang.org/grpc"
)

const (
	modestRequestsPerSecond = 20
	modestLeaseSeconds      = 3
	floodConnections        = 4
	floodKeys               = 1000
)

var (
	floodAddress  = flag.String("flood-address", "127.0.0.2", "the flooding client's own address")
	floodFollower = flag.Bool("flood-follower", false, "flood a follower instead of the leader")
	floodAlone    = flag.Bool("flood-alone", false, "run the flood without the modest client")

	floodKey = numbered("/flood/keys/%05d")
)

func init() {
	cells["flood-none"] = runModestClient
	cells["flood-puts"] = func() { floodPuts(4000, 256) }
	cells["flood-large"] = func() { floodPuts(100, 500_000) }
	cells["flood-txns"] = floodTxns
	cells["flood-compares"] = floodCompares
	cells["flood-gets"] = floodGets
	cells["flood-lists"] = floodLists
	cells["flood-watches"] = floodWatches
	cells["flood-json"] = floodJSON
	cells["flood-v2-puts"] = floodV2Puts
	cells["flood-v2-lists"] = floodV2Lists
}

// A flooder has the connections of the client that floods.
type flooder struct {
	endpoint string
	clients  pool
	web      *http.Client
}

func newFlooder() *flooder {
	member := findLeader()
	if *floodFollower {
		member++
	}
	return connectFrom(*floodAddress, member, floodConnections)
}

func connectFrom(address string, member, connections int) *flooder {
	f := &flooder{endpoint: endpoints[member%len(endpoints)]}
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}
	fromAddress := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		return dialer.DialContext(ctx, "tcp", f.endpoint)
	})
	for len(f.clients) < connections {
		f.clients = append(f.clients, must(dial(0, fromAddress)))
	}
	// Without a limit, a stall makes a fixed rate dial for each request, which prolongs the stall.
	transport := &http.Transport{DialContext: dialer.DialContext, MaxConnsPerHost: 2000, MaxIdleConnsPerHost: 2000}
	f.web = &http.Client{Transport: transport}
	return f
}

func findLeader() int {
	awaitApplied()
	for member, client := range probes {
		maintenance := pb.NewMaintenanceClient(client.ActiveConnection())
		status := must(maintenance.Status(background, &pb.StatusRequest{}))
		if status.Leader == status.Header.MemberId {
			return member
		}
	}
	return must(0, fmt.Errorf("no member leads"))
}

// run counts the flood's operations, but records only the modest client's latencies.
func (f *flooder) run(inFlight int, do operation) {
	flood := func(duration time.Duration) {
		end := time.Now().Add(duration)
		concurrently(inFlight, func(worker int) {
			for time.Now().Before(end) && attempt(do, worker) {
				operations.Add(1)
			}
		})
	}
	if *floodAlone {
		measureUsage(flood)
		return
	}
	// In this process, the modest client would wait for the flood's goroutines and collections.
	child := exec.Command(os.Args[0], append(os.Args[1:], "-cell=flood-none")...)
	child.Stderr = os.Stderr
	output := bufio.NewReader(must(child.StdoutPipe()))
	exitOn(child.Start())
	must(output.ReadString('\n'))
	measureUsage(flood)
	var modest result
	exitOn(json.NewDecoder(output).Decode(&modest))
	exitOn(child.Wait())

	resultLock.Lock()
	defer resultLock.Unlock()
	outcome.P50Ms, outcome.P90Ms, outcome.P99Ms = modest.P50Ms, modest.P90Ms, modest.P99Ms
	outcome.Errors += modest.Errors
	outcome.Incorrect += modest.Incorrect
	if modest.FirstError != "" {
		outcome.FirstError = "modest client: " + modest.FirstError
	}
}

func runModestClient() {
	requests := modestClient(must(dial(findLeader())))
	fmt.Println("ready")
	requests(time.Duration(*seconds * float64(time.Second)))
}

// modestClient alternates puts and gets. Its puts fail if the lease that it renews has expired.
func modestClient(client *clientv3.Client) workload {
	lease := must(client.Grant(background, modestLeaseSeconds)).ID
	must(client.KeepAlive(background, lease))
	revision := must(put(background, client, "/modest", 256))
	request := func(ctx context.Context, number int) error {
		if number%2 == 1 {
			return get(ctx, client, "/modest", revision)
		}
		_, err := put(ctx, client, "/modest", 256, clientv3.WithLease(lease))
		return err
	}
	return openLoop(modestRequestsPerSecond, request, func(took time.Duration) { recordLatency(took) })
}

func (f *flooder) fill(count, valueBytes int) {
	load := bulkLoad{key: floodKey, count: count, valueBytes: valueBytes, keysPerTxn: 50, workers: 4}
	load.run(f.clients)
}

func (f *flooder) send(ctx context.Context, method, path, body string) error {
	url := "http://" + f.endpoint + path
	request := must(http.NewRequestWithContext(ctx, method, url, strings.NewReader(body)))
	if method == http.MethodPut {
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	response, err := f.web.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("%s %s: %s", method, path, response.Status)
	}
	_, err = io.Copy(io.Discard, response.Body)
	return err
}

func anyFloodKey() string {
	return floodKey(rand.Intn(floodKeys))
}

func floodPuts(inFlight, size int) {
	f := newFlooder()
	f.run(inFlight, func(ctx context.Context, worker int) error {
		_, err := put(ctx, f.clients.of(worker), anyFloodKey(), size)
		return err
	})
}

func floodTxns() {
	f := newFlooder()
	f.run(250, func(ctx context.Context, worker int) error {
		var writes []clientv3.Op
		for number := rand.Intn(floodKeys); len(writes) < 128; number++ {
			writes = append(writes, clientv3.OpPut(floodKey(number), newValue(floodKey(number), 16)))
		}
		_, err := f.clients.of(worker).Txn(ctx).Then(writes...).Commit()
		return err
	})
}

func floodCompares() {
	f := newFlooder()
	f.fill(10_000, 16)
	allExist := clientv3.Compare(clientv3.Version("/flood/keys/").WithPrefix(), ">", 0)
	f.run(25, func(ctx context.Context, worker int) error {
		write := clientv3.OpPut(anyFloodKey(), "")
		_, err := f.clients.of(worker).Txn(ctx).If(allExist).Then(write).Commit()
		return err
	})
}

func floodGets() {
	f := newFlooder()
	f.fill(floodKeys, 256)
	f.run(4000, func(ctx context.Context, worker int) error {
		return get(ctx, f.clients.of(worker), anyFloodKey(), 0)
	})
}

func floodLists() {
	f := newFlooder()
	f.fill(floodKeys, 10_000)
	f.run(40, func(ctx context.Context, worker int) error {
		response, err := f.clients.of(worker).Get(ctx, "/flood/keys/", clientv3.WithPrefix())
		if err == nil && len(response.Kvs) != floodKeys {
			return incorrect("a list has %d keys", len(response.Kvs))
		}
		return err
	})
}

func floodWatches() {
	const watches = 10_000
	f := newFlooder()
	create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{Key: []byte(floodKey(0))},
	}}
	concurrently(floodConnections, func(number int) {
		watch := pb.NewWatchClient(f.clients[number].ActiveConnection())
		stream := must(watch.Watch(background, grpc.MaxCallRecvMsgSize(1<<30)))
		for count := 0; count < watches/floodConnections; count++ {
			exitOn(stream.Send(create))
			must(stream.Recv())
		}
		go func() {
			for record(stream.RecvMsg(&pb.WatchResponse{})) {
			}
		}()
	})
	f.run(50, func(ctx context.Context, worker int) error {
		_, err := put(ctx, f.clients.of(worker), floodKey(0), 16)
		return err
	})
}

func encodeBase64(text string) string {
	return base64.StdEncoding.EncodeToString([]byte(text))
}

func (f *flooder) putJSON(ctx context.Context, key string) error {
	body := fmt.Sprintf(`{"key":%q,"value":%q}`, encodeBase64(key), encodeBase64(newValue(key, 256)))
	return f.send(ctx, http.MethodPost, "/v3/kv/put", body)
}

func floodJSON() {
	f := newFlooder()
	f.run(1000, func(ctx context.Context, _ int) error { return f.putJSON(ctx, anyFloodKey()) })
}

func (f *flooder) putV2(ctx context.Context, key string) error {
	return f.send(ctx, http.MethodPut, "/v2/keys"+key, fmt.Sprintf("value=%0100d", rand.Int()))
}

func floodV2Puts() {
	f := newFlooder()
	f.run(1000, func(ctx context.Context, _ int) error { return f.putV2(ctx, anyFloodKey()) })
}

func floodV2Lists() {
	const workers = 40
	f := newFlooder()
	concurrently(workers, func(worker int) {
		for number := worker; number < 10_000; number += workers {
			exitOn(f.putV2(background, floodKey(number)))
		}
	})
	f.run(workers, func(ctx context.Context, _ int) error {
		return f.send(ctx, http.MethodGet, "/v2/keys/flood?recursive=true", "")
	})
}
