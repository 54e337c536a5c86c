// This program loads one server using etcd's own Go client, and prints the results as JSON.
//
//	clientv3 HOST:PORT OPERATION CONCURRENCY SECONDS
//
// OPERATION is put, txn, range, serializable or watch. Keys are k0 to k999, values have 100 bytes,
// and up to 16 connections share the requests. Each has a deadline, as in most programs.
// watch starts CONCURRENCY watchers of one key, puts it, and times the arrival of the events.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"os"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/clientv3"
)

const connections = 16

var value = strings.Repeat("x", 100)

func send(client *clientv3.Client, operation, key string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	var err error
	switch operation {
	case "put":
		_, err = client.Put(ctx, key, value)
	case "txn":
		exists := clientv3.Compare(clientv3.CreateRevision(key), ">", 0)
		_, err = client.Txn(ctx).If(exists).Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
	case "range":
		_, err = client.Get(ctx, key)
	case "serializable":
		_, err = client.Get(ctx, key, clientv3.WithSerializable())
	default:
		log.Fatalf("unknown operation %s", operation)
	}
	return err
}

// saturate sends requests until end. It returns their latencies and the number of errors.
func saturate(clients []*clientv3.Client, operation string, concurrency int, end time.Time) ([]time.Duration, int) {
	var all sync.WaitGroup
	var lock sync.Mutex
	var times []time.Duration
	errors := 0
	for n := 0; n < concurrency; n++ {
		all.Add(1)
		go func(client *clientv3.Client, random *rand.Rand) {
			defer all.Done()
			var mine []time.Duration
			failed := 0
			for begun := time.Now(); begun.Before(end); begun = time.Now() {
				if send(client, operation, fmt.Sprintf("k%d", random.Intn(1000))) != nil {
					failed++
				}
				mine = append(mine, time.Since(begun))
			}
			lock.Lock()
			defer lock.Unlock()
			times = append(times, mine...)
			errors += failed
		}(clients[n%len(clients)], rand.New(rand.NewSource(int64(n))))
	}
	all.Wait()
	return times, errors
}

// watch returns, for each watcher, the time from sending a Put to receiving its event.
func watch(clients []*clientv3.Client, concurrency int) []time.Duration {
	arrivals := make(chan time.Time, concurrency)
	var created sync.WaitGroup
	for n := 0; n < concurrency; n++ {
		created.Add(1)
		watcher := clients[n%len(clients)].Watch(context.Background(), "k0", clientv3.WithCreatedNotify())
		go func() {
			<-watcher
			created.Done()
			<-watcher
			arrivals <- time.Now()
		}()
	}
	created.Wait()
	begun := time.Now()
	if err := send(clients[0], "put", "k0"); err != nil {
		log.Fatal(err)
	}
	var times []time.Duration
	for len(times) < concurrency {
		times = append(times, (<-arrivals).Sub(begun))
	}
	return times
}

func main() {
	operation := os.Args[2]
	concurrency, _ := strconv.Atoi(os.Args[3])
	seconds, _ := strconv.Atoi(os.Args[4])
	var clients []*clientv3.Client
	for len(clients) < connections && len(clients) < concurrency {
		client, err := clientv3.New(clientv3.Config{Endpoints: os.Args[1:2], DialTimeout: 10 * time.Second})
		if err == nil {
			err = send(client, "range", "k0")
		}
		if err != nil {
			log.Fatal(err)
		}
		clients = append(clients, client)
	}
	var times []time.Duration
	errors := 0
	begun := time.Now()
	if operation == "watch" {
		times = watch(clients, concurrency)
	} else {
		times, errors = saturate(clients, operation, concurrency, begun.Add(time.Duration(seconds)*time.Second))
	}
	took := time.Since(begun)
	sort.Slice(times, func(i, j int) bool { return times[i] < times[j] })
	if operation == "watch" {
		took = times[len(times)-1]
	}
	at := func(percent int) float64 { return times[(len(times)-1)*percent/100].Seconds() * 1000 }
	json.NewEncoder(os.Stdout).Encode(map[string]interface{}{
		"requests": len(times), "errors": errors, "seconds": took.Seconds(),
		"p50_ms": at(50), "p99_ms": at(99),
	})
}
