// Generates the load of one benchmark cell with etcd's Go client, against members that
// are already running. It checks every response, and prints its result as one line of JSON.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand"
	"os"
	"runtime/debug"

	"go.etcd.io/etcd/clientv3"
	"google.golang.org/grpc/grpclog"
)

var (
	cell          = flag.String("cell", "", "the workload to run")
	ports         = flag.String("ports", "", "the members' client ports on 127.0.0.1")
	processGroups = flag.String("groups", "", "the members' process groups")
	seconds       = flag.Float64("seconds", 3, "the duration of the measurement")
	certs         = flag.String("certs", "", "a directory of certificates; enables mutual TLS")
	login         = flag.Bool("login", false, "authenticate as the user app")
)

var cells = map[string]func(){
	// These prepare other cells.
	"certs": writeCertificates,
	"fill":  fillSmallKeys,
	"auth":  enableAuth,

	"get-1":     func() { gets(3, 1, 0) },
	"get-64":    func() { gets(15, 64, 0) },
	"get-1000":  func() { gets(99, 1000, 0) },
	"sget-1000": func() { gets(99, 1000, 0, clientv3.WithSerializable()) },
	"mixed":     func() { gets(15, 64, 10) },
	"connect":   getsOnNewConnections,

	"put-1":    func() { puts(3, 1, 256, numbered("a%07d")) },
	"put-64":   func() { puts(15, 64, 256, numbered("/app/new/%07d")) },
	"put-1000": func() { puts(99, 1000, 256, numbered("b%07d")) },
	"put-8k":   func() { puts(15, 64, 8<<10, numbered("/app/8k/%07d")) },
	"put-64k":  func() { puts(15, 30, 64<<10, numbered("/app/64k/%07d")) },
	"put-1m":   func() { puts(6, 6, 1<<20, numbered("/app/1m/%07d")) },
	"steady":   steadyPuts,
	"txn":      transactions,
	"txn-read": func() { readTransactions(128, 1000) },

	"lease":     leaseLifecycles,
	"keepalive": keepAlives,
	"lock":      locks,

	"k8s":        func() { kubernetes(unlimited) },
	"k8s-steady": func() { kubernetes(500) },
	"compact":    compaction,

	// 70% of the requests are writes, so this makes 1,000 of them a second.
	"k8s-standby": func() { kubernetes(1430) },

	"nodes-add": addNodes,
	"nodes":     runNodes,

	"load":       fillPods,
	"list":       func() { listPages(true) },
	"list-keys":  func() { listPages(false) },
	"count":      countPods,
	"get-cold":   getPods,
	"list-whole": listAllPods,

	"fan-out":     func() { watchers(1, 1, 4) },
	"watch-keys":  func() { watchers(1000, 64, 256) },
	"put-watched": func() { watchedPuts(10_000, 3) },
	"put-streams": func() { watchedPuts(10_000, 10_000) },
	"catch-up":    catchUp,

	"sizing-fill":      sizingFill,
	"sizing-revisions": sizingRevisions,
	"sizing-get":       sizingGets,
	"sizing-put":       sizingPuts,
	"sizing-page":      sizingPages,
	"sizing-count":     sizingCounts,
}

func main() {
	flag.Parse()
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	// The client shares the servers' cores, so it trades memory for CPU time.
	debug.SetGCPercent(400)
	rand.Read(noise)
	configureClients()
	run, known := cells[*cell]
	if !known {
		exitOn(fmt.Errorf("unknown cell %q", *cell))
	}
	run()
	exitOn(json.NewEncoder(os.Stdout).Encode(finalResult()))
}

// exitOn ends the program if there is an error. It is for steps without which a cell cannot run.
func exitOn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "cannot continue:", err)
		os.Exit(1)
	}
}

// must returns the value, or ends the program if there is an error.
func must[T any](value T, err error) T {
	exitOn(err)
	return value
}
