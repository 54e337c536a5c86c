// Writes and reads values that contain a checksum, so that every read can be checked.

package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/mvcc/mvccpb"
)

const checksumBytes = 4

var (
	noise      = make([]byte, 2<<20) // holds the random bytes from which values are cut
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// A keySpace returns the key with the given number.
type keySpace func(number int) string

// numbered returns the keys that a format with one integer verb produces.
func numbered(format string) keySpace {
	return func(number int) string { return fmt.Sprintf(format, number) }
}

func checksum(key, body []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, body)
}

// newValue returns incompressible bytes, preceded by a checksum of them and the key.
func newValue(key string, size int) string {
	value := make([]byte, size)
	copy(value[checksumBytes:], noise[rand.Intn(len(noise)-size):])
	binary.BigEndian.PutUint32(value, checksum([]byte(key), value[checksumBytes:]))
	return string(value)
}

// verify returns an error unless newValue made the value for this key.
func verify(kv *mvccpb.KeyValue) error {
	if kv == nil || len(kv.Value) < checksumBytes {
		return incorrect("a value is missing")
	}
	if binary.BigEndian.Uint32(kv.Value) != checksum(kv.Key, kv.Value[checksumBytes:]) {
		return incorrect("the value of %q has a wrong checksum", kv.Key)
	}
	return nil
}

// put writes a new value of the given size, and returns its revision.
func put(
	ctx context.Context, client *clientv3.Client, key string, size int, options ...clientv3.OpOption,
) (int64, error) {
	response, err := client.Put(ctx, key, newValue(key, size), options...)
	if err != nil {
		return 0, err
	}
	recordWrite(size)
	return response.Header.Revision, nil
}

// get reads a key, and checks its value and that it was written at minRevision or later.
func get(
	ctx context.Context, client *clientv3.Client, key string, minRevision int64,
	options ...clientv3.OpOption,
) error {
	response, err := client.Get(ctx, key, options...)
	if err != nil {
		return err
	}
	kvs := response.Kvs
	if len(kvs) != 1 || string(kvs[0].Key) != key || kvs[0].ModRevision < minRevision {
		return incorrect("%q is missing or stale", key)
	}
	return verify(kvs[0])
}

// A bulkLoad writes the keys numbered 0 to count-1, in transactions.
type bulkLoad struct {
	key        keySpace
	count      int
	valueBytes int
	keysPerTxn int
	workers    int
	pause      time.Duration // follows each transaction
}

func (load bulkLoad) run(clients pool) {
	var claimed atomic.Int64
	concurrently(load.workers, func(worker int) {
		for {
			first := int(claimed.Add(int64(load.keysPerTxn))) - load.keysPerTxn
			if first >= load.count {
				return
			}
			load.writeBatch(clients.of(worker), first)
			time.Sleep(load.pause)
		}
	})
}

func (load bulkLoad) writeBatch(client *clientv3.Client, first int) {
	const maxAttempts = 3
	var batch []clientv3.Op
	for number := first; number < first+load.keysPerTxn && number < load.count; number++ {
		key := load.key(number)
		batch = append(batch, clientv3.OpPut(key, newValue(key, load.valueBytes)))
	}
	start := time.Now()
	for attempts := 1; ; attempts++ {
		ctx, cancel := context.WithTimeout(background, requestTimeout)
		_, err := client.Txn(ctx).Then(batch...).Commit()
		cancel()
		if record(err) {
			break
		}
		if attempts == maxAttempts {
			exitOn(err)
		}
	}
	recordLatency(time.Since(start))
	operations.Add(int64(len(batch)))
	recordWrite(len(batch) * load.valueBytes)
}
