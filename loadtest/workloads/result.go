// Counts operations, errors and latencies, and measures a workload.

package main

import (
	"errors"
	"fmt"
	"sort"
	"sync"
	"sync/atomic"
	"time"
)

const warmUpDuration = 400 * time.Millisecond

// A result is the program's output. loadtest/workloads.py decodes it.
type result struct {
	Operations       int64     `json:"operations"`
	Seconds          float64   `json:"seconds"`
	P50Ms            float64   `json:"p50_ms"`
	P90Ms            float64   `json:"p90_ms"`
	P99Ms            float64   `json:"p99_ms"`
	GetP90Ms         float64   `json:"get_p90_ms"` // in a cell whose other latencies are of puts
	Errors           int64     `json:"errors"`
	Incorrect        int64     `json:"incorrect"` // responses that failed their check
	FirstError       string    `json:"first_error"`
	CPUSeconds       []float64 `json:"cpu_seconds,omitempty"` // of each member
	ClientCPUSeconds float64   `json:"client_cpu_seconds"`
	DiskBytes        int64     `json:"disk_bytes"` // of all members
	ValueBytes       int64     `json:"value_bytes"`
	Elections        uint64    `json:"elections"`
}

var (
	resultLock sync.Mutex // guards latencies, and the errors in outcome
	outcome    result
	latencies  []time.Duration

	operations atomic.Int64
	valueBytes atomic.Int64
	revisions  atomic.Int64 // the revisions that acknowledged writes have created
)

// An incorrectResponse is a response that arrived without an error, but failed its check.
type incorrectResponse struct{ error }

func incorrect(format string, arguments ...any) error {
	return incorrectResponse{fmt.Errorf(format, arguments...)}
}

// record counts the error if there is one, and returns whether there was none.
func record(err error) bool {
	if err == nil {
		return true
	}
	resultLock.Lock()
	defer resultLock.Unlock()
	if errors.As(err, &incorrectResponse{}) {
		outcome.Incorrect++
	} else {
		outcome.Errors++
	}
	if outcome.FirstError == "" {
		outcome.FirstError = err.Error()
	}
	return false
}

func recordLatency(durations ...time.Duration) {
	resultLock.Lock()
	defer resultLock.Unlock()
	latencies = append(latencies, durations...)
}

// recordWrite counts an acknowledged write that created one revision.
func recordWrite(bytes int) {
	revisions.Add(1)
	valueBytes.Add(int64(bytes))
}

// measure warms the members up with the workload, and then calls measureCold.
func measure(run workload) {
	run(warmUpDuration)
	measureCold(run)
}

// measureCold measures the workload, and checks that each acknowledged write made one revision.
func measureCold(run workload) {
	created := measureUsage(run)
	if outcome.Errors == 0 && created != revisions.Load() {
		record(incorrect("%d acknowledged writes made %d revisions", revisions.Load(), created))
	}
}

// measureUsage runs the workload once, and returns how far the store's revision has advanced.
// The CPU time includes the work that followers still have to do when the workload ends.
func measureUsage(run workload) int64 {
	before := awaitApplied()
	resetCounters()
	cpuBefore, diskBefore := memberUsage()
	clientCPUBefore := clientCPUSeconds()
	start := time.Now()

	run(time.Duration(*seconds * float64(time.Second)))

	outcome.Seconds = time.Since(start).Seconds()
	outcome.ClientCPUSeconds = clientCPUSeconds() - clientCPUBefore
	after := awaitApplied()
	outcome.CPUSeconds, outcome.DiskBytes = memberUsage()
	outcome.DiskBytes -= diskBefore
	for member := range cpuBefore {
		outcome.CPUSeconds[member] -= cpuBefore[member]
	}
	outcome.Operations = operations.Load()
	outcome.ValueBytes = valueBytes.Load()
	outcome.Elections = after.RaftTerm - before.RaftTerm
	return after.Revision - before.Revision
}

// resetCounters discards what the setup and the warm-up have counted, except for their errors.
func resetCounters() {
	operations.Store(0)
	valueBytes.Store(0)
	revisions.Store(0)
	resultLock.Lock()
	defer resultLock.Unlock()
	latencies = nil
}

// finalResult returns the result with its percentiles.
func finalResult() result {
	resultLock.Lock()
	defer resultLock.Unlock()
	if len(latencies) == 0 {
		return outcome // A flood has taken its percentiles from the modest client's process.
	}
	outcome.P50Ms = percentileMs(latencies, 50)
	outcome.P90Ms = percentileMs(latencies, 90)
	outcome.P99Ms = percentileMs(latencies, 99)
	return outcome
}

// percentileMs sorts the durations, and returns 0 if there are none.
func percentileMs(durations []time.Duration, percent int) float64 {
	if len(durations) == 0 {
		return 0
	}
	sort.Slice(durations, func(i, j int) bool { return durations[i] < durations[j] })
	return durations[len(durations)*percent/100].Seconds() * 1e3
}
