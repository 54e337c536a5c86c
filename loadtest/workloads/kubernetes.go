// The cells that imitate a Kubernetes API server.

package main

import (
	"context"
	"fmt"
	"math/rand"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
)

const (
	unlimited = 0 // as a rate, selects a closed loop

	controllerCount      = 64
	objectsPerController = 16
	kindCount            = 10
	eventKind            = kindCount - 1 // is the kind of Kubernetes' Event objects
	eventBytes           = 2000
)

// An object is a key with the revision of its last write.
type object struct {
	key      string
	revision int64
}

// A controller owns objects, and sends one request at a time.
type controller struct {
	sync.Mutex
	objects       []object
	events        []object
	eventsCreated int
}

// An apiServer writes objects with guarded transactions, watches each kind, and compacts.
type apiServer struct {
	clients     pool
	run         int64
	lease       clientv3.LeaseID
	controllers [controllerCount]controller

	watchedRevisions [kindCount]atomic.Int64 // has the last revision that each watcher received
	eventsReceived   atomic.Int64
	writesSucceeded  atomic.Int64

	compactedRevision int64
	nextCompaction    int64
}

// kubernetes runs the mix of requests at the given rate.
func kubernetes(perSecond int) {
	server := startAPIServer()
	requests := closedLoop(controllerCount, server.sendRequest)
	if perSecond != unlimited {
		requests = fixedRate(perSecond, server.sendRequest)
	}
	received := &server.eventsReceived
	written := &server.writesSucceeded
	measure(func(duration time.Duration) {
		together(requests, server.compactEachSecond)(duration)
		awaitEvents(func() bool { return received.Load() >= written.Load() })
	})
	if outcome.Errors == 0 && received.Load() != written.Load() {
		record(incorrect("%d writes made %d events", written.Load(), received.Load()))
	}
}

// startAPIServer starts the watchers and creates the controllers' objects.
func startAPIServer() *apiServer {
	server := &apiServer{clients: connect(3), run: runID()}
	server.lease = must(server.clients[0].Grant(background, 3600)).ID
	start := awaitApplied().Revision
	server.compactedRevision = start
	server.nextCompaction = start
	for kind := 0; kind < kindCount; kind++ {
		server.watchedRevisions[kind].Store(start)
		watchObjects(
			server.clients.of(kind), server.prefix(kind), start+1,
			&server.watchedRevisions[kind], &server.eventsReceived,
		)
	}
	concurrently(controllerCount, server.createObjects)
	return server
}

func (server *apiServer) prefix(kind int) string {
	return fmt.Sprintf("/registry/kind%d-%06d/", kind, server.run)
}

// watchObjects starts a watch as an API server does. It counts the events in `received`, and
// stores the revision of the last one in `watched`.
func watchObjects(
	client *clientv3.Client, prefix string, from int64, watched, received *atomic.Int64,
) {
	responses := clientv3.NewWatcher(client).Watch(
		clientv3.WithRequireLeader(background),
		prefix,
		clientv3.WithPrefix(),
		clientv3.WithPrevKV(),
		clientv3.WithRev(from),
		clientv3.WithProgressNotify(),
	)
	go checkEvents(responses, watched, received)
}

func checkEvents(responses clientv3.WatchChan, watched, received *atomic.Int64) {
	for response := range responses {
		record(response.Err())
		for _, event := range response.Events {
			if event.Kv.ModRevision <= watched.Load() {
				record(incorrect("events are out of order"))
			}
			if event.Type == clientv3.EventTypePut {
				record(verify(event.Kv))
			}
			if !event.IsCreate() {
				record(verify(event.PrevKv))
			}
			watched.Store(event.Kv.ModRevision)
			received.Add(1)
		}
	}
}

func (server *apiServer) createObjects(worker int) {
	owner := &server.controllers[worker]
	for number := 0; number < objectsPerController; number++ {
		prefix := server.prefix((worker + number) % eventKind)
		key := fmt.Sprintf("%snamespace-%02d/workload-5d8f7c9b64-%05d", prefix, worker, number)
		created := object{key: key}
		exitOn(server.update(background, worker, &created))
		owner.objects = append(owner.objects, created)
	}
}

// sendRequest sends a get (30%), an update (45%), or creates (15%) or deletes (10%) an Event.
func (server *apiServer) sendRequest(ctx context.Context, worker int) error {
	worker %= controllerCount
	owner := &server.controllers[worker]
	owner.Lock()
	defer owner.Unlock()
	target := &owner.objects[rand.Intn(len(owner.objects))]
	switch percentile := rand.Intn(100); {
	case percentile < 30:
		return get(ctx, server.clients.of(worker), target.key, target.revision)
	case percentile < 75:
		return server.update(ctx, worker, target)
	case percentile < 90 || len(owner.events) == 0:
		return server.createEvent(ctx, worker)
	default:
		oldest := owner.events[0]
		owner.events = owner.events[1:]
		return server.writeGuarded(ctx, worker, &oldest, 0, clientv3.OpDelete(oldest.key))
	}
}

func (server *apiServer) update(ctx context.Context, worker int, target *object) error {
	size := 2000 + rand.Intn(8000)
	write := clientv3.OpPut(target.key, newValue(target.key, size))
	return server.writeGuarded(ctx, worker, target, size, write)
}

func (server *apiServer) createEvent(ctx context.Context, worker int) error {
	owner := &server.controllers[worker]
	owner.eventsCreated++
	key := fmt.Sprintf(
		"%snamespace-%02d/workload-5d8f7c9b64.%016x",
		server.prefix(eventKind), worker, owner.eventsCreated,
	)
	event := object{key: key}
	write := clientv3.OpPut(key, newValue(key, eventBytes), clientv3.WithLease(server.lease))
	err := server.writeGuarded(ctx, worker, &event, eventBytes, write)
	if err == nil {
		owner.events = append(owner.events, event)
	}
	return err
}

func (server *apiServer) writeGuarded(
	ctx context.Context, worker int, target *object, size int, write clientv3.Op,
) error {
	err := target.writeGuarded(ctx, server.clients.of(worker), size, write)
	if err == nil {
		server.writesSucceeded.Add(1)
	}
	return err
}

// writeGuarded applies the write if the object is unchanged, and updates the object's revision.
func (target *object) writeGuarded(
	ctx context.Context, client *clientv3.Client, size int, write clientv3.Op,
) error {
	txn := client.Txn(ctx).If(unchanged(target.key, target.revision)).Then(write)
	if target.revision != 0 {
		txn = txn.Else(clientv3.OpGet(target.key))
	}
	response, err := txn.Commit()
	if err != nil {
		return err
	}
	if !response.Succeeded {
		if len(response.Responses) == 1 {
			if kvs := response.Responses[0].GetResponseRange().GetKvs(); len(kvs) == 1 {
				target.revision = kvs[0].ModRevision
			}
		}
		return errCompareFailed
	}
	target.revision = response.Header.Revision
	recordWrite(size)
	return nil
}

// compactEachSecond compacts the revisions that every watcher had received a second earlier.
// In a steady state, each old value is therefore compacted once.
func (server *apiServer) compactEachSecond(duration time.Duration) {
	compact := func(ctx context.Context, worker int) error {
		_, err := server.clients.of(worker).Compact(ctx, server.nextCompaction)
		return err
	}
	for second := 0; second == 0 || second < int(duration.Seconds()); second++ {
		if second > 0 {
			time.Sleep(time.Second)
		}
		if server.nextCompaction > server.compactedRevision {
			server.compactedRevision = server.nextCompaction
			attempt(compact, second)
		}
		server.nextCompaction = server.oldestWatchedRevision()
	}
}

func (server *apiServer) oldestWatchedRevision() int64 {
	oldest := server.watchedRevisions[0].Load()
	for kind := range server.watchedRevisions {
		if revision := server.watchedRevisions[kind].Load(); revision < oldest {
			oldest = revision
		}
	}
	return oldest
}
