// Decides when operations run: in a closed loop, at a fixed rate, or at random times.

package main

import (
	"context"
	"math/rand"
	"sync"
	"time"
)

const requestTimeout = 30 * time.Second

var background = context.Background()

// An operation sends requests for one worker and checks their responses.
type operation func(ctx context.Context, worker int) error

// A workload runs operations for a duration. It returns when none is in flight any more.
type workload func(duration time.Duration)

// attempt runs an operation with a timeout, records its error, and returns whether it succeeded.
func attempt(do operation, worker int) bool {
	ctx, cancel := context.WithTimeout(background, requestTimeout)
	defer cancel()
	return record(do(ctx, worker))
}

// concurrently calls the function with 0 to count-1, each in a goroutine, and waits for all.
func concurrently(count int, do func(index int)) {
	var running sync.WaitGroup
	for index := 0; index < count; index++ {
		running.Add(1)
		go func(index int) {
			defer running.Done()
			do(index)
		}(index)
	}
	running.Wait()
}

// closedLoop returns a workload whose workers each start an operation when their last one ends.
func closedLoop(workers int, do operation) workload {
	return func(duration time.Duration) {
		end := time.Now().Add(duration)
		concurrently(workers, func(worker int) {
			var durations []time.Duration
			for start := time.Now(); start.Before(end); start = time.Now() {
				if attempt(do, worker) {
					durations = append(durations, time.Since(start))
				} else {
					time.Sleep(10 * time.Millisecond)
				}
			}
			operations.Add(int64(len(durations)))
			recordLatency(durations...)
		})
	}
}

// fixedRate returns an openLoop workload that counts its operations and records their latencies.
func fixedRate(perSecond int, do operation) workload {
	return openLoop(perSecond, do, func(latency time.Duration) {
		operations.Add(1)
		recordLatency(latency)
	})
}

// openLoop returns a workload that starts operations at equal intervals.
func openLoop(perSecond int, do operation, onSuccess func(latency time.Duration)) workload {
	return func(duration time.Duration) {
		offsets := make([]time.Duration, int(duration.Seconds()*float64(perSecond)))
		for number := range offsets {
			offsets[number] = time.Duration(number) * time.Second / time.Duration(perSecond)
		}
		startAt(offsets, do, onSuccess)
	}
}

// poisson returns a workload that starts operations at random times, which the seed determines.
func poisson(perSecond int, seed int64, do operation, onSuccess func(latency time.Duration)) workload {
	return func(duration time.Duration) {
		random := rand.New(rand.NewSource(seed))
		interval := func() time.Duration {
			return time.Duration(random.ExpFloat64() * float64(time.Second) / float64(perSecond))
		}
		var offsets []time.Duration
		for offset := interval(); offset < duration; offset += interval() {
			offsets = append(offsets, offset)
		}
		startAt(offsets, do, onSuccess)
	}
}

// startAt starts an operation at each offset from now, even if earlier ones are still in flight,
// and waits for all. Each operation gets its sequence number as its worker.
func startAt(offsets []time.Duration, do operation, onSuccess func(latency time.Duration)) {
	var running sync.WaitGroup
	start := time.Now()
	for number, offset := range offsets {
		time.Sleep(time.Until(start.Add(offset)))
		running.Add(1)
		go func(number int, sent time.Time) {
			defer running.Done()
			if attempt(do, number) {
				onSuccess(time.Since(sent))
			}
		}(number, time.Now())
	}
	running.Wait()
}

// together returns a workload that runs all of the given ones at the same time.
func together(workloads ...workload) workload {
	return func(duration time.Duration) {
		concurrently(len(workloads), func(index int) { workloads[index](duration) })
	}
}

// awaitEvents polls until watchers have received enough. It records a timeout and returns false.
func awaitEvents(received func() bool) bool {
	deadline := time.Now().Add(requestTimeout)
	for !received() {
		if time.Now().After(deadline) {
			return record(incorrect("an event did not arrive"))
		}
		time.Sleep(500 * time.Microsecond)
	}
	return true
}
