// The client of `tests/bench/peers/run transactions`: producers that commit small transactions back to back.
// It prints "start" and "end" around its measurement, and then one JSON object.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	bootstrap  = flag.String("bootstrap", "", "HOST:PORT,...")
	topic      = flag.String("topic", "", "an empty topic")
	partitions = flag.Int("partitions", 0, "its partitions")
	producers  = flag.Int("producers", 1, "each has its own transactional id and connections")
	warmUp     = flag.Duration("warm-up", time.Second, "time before the measurement")
	length     = flag.Duration("time", 3*time.Second, "time of the measurement")
)

// A transaction has one record of this size for each of two partitions.
const recordBytes, recordsPerTransaction = 1024, 2

type sample struct {
	ended               time.Time
	commit, transaction time.Duration
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(*bootstrap, ",")...))...)
	check(err)
	return client
}

// transact commits one transaction, whose records go to partition `first` and those after it.
func transact(ctx context.Context, client *kgo.Client, first int) sample {
	records := make([]*kgo.Record, recordsPerTransaction)
	for n := range records {
		records[n] = &kgo.Record{Topic: *topic, Partition: int32((first + n) % *partitions), Value: make([]byte, recordBytes)}
	}
	began := time.Now()
	check(client.BeginTransaction())
	check(client.ProduceSync(ctx, records...).FirstErr())
	written := time.Now()
	check(client.EndTransaction(ctx, kgo.TryCommit))
	ended := time.Now()
	return sample{ended, ended.Sub(written), ended.Sub(began)}
}

func inParallel(work func(producer int)) {
	var all sync.WaitGroup
	for producer := 0; producer < *producers; producer++ {
		all.Add(1)
		go func(producer int) {
			defer all.Done()
			work(producer)
		}(producer)
	}
	all.Wait()
}

// verify fails unless a read_committed consumer gets that many records.
func verify(ctx context.Context, records int) {
	client := connect(kgo.ConsumeTopics(*topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(100*time.Millisecond))
	defer client.Close()
	read := 0
	for read < records && ctx.Err() == nil {
		read += client.PollFetches(ctx).NumRecords()
	}
	if read != records {
		log.Fatalf("committed %d records, but read %d", records, read)
	}
}

func p99Ms(times []time.Duration) float64 {
	sort.Slice(times, func(a, b int) bool { return times[a] < times[b] })
	return times[(len(times)*99+99)/100-1].Seconds() * 1000
}

func main() {
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), *warmUp+*length+5*time.Minute)
	defer cancel()
	clients := make([]*kgo.Client, *producers)
	inParallel(func(producer int) {
		clients[producer] = connect(
			kgo.TransactionalID(fmt.Sprint("bench-", producer)),
			kgo.RecordPartitioner(kgo.ManualPartitioner()),
			kgo.ProducerLinger(0),
			kgo.ProducerBatchCompression(kgo.NoCompression()),
			// With the defaults, a single retry would stall a producer for much of the measurement.
			kgo.MetadataMinAge(10*time.Millisecond),
			kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }),
			kgo.RequestRetries(3000),
		)
		transact(ctx, clients[producer], producer)
	})

	var start, end time.Time
	var committed atomic.Int64
	var isOver atomic.Bool
	go func() {
		time.Sleep(*warmUp)
		fmt.Println("start")
		start = time.Now()
		before := committed.Load()
		time.Sleep(*length)
		// On a busy machine, a short measurement goes on until one whole transaction lies within it.
		for committed.Load() <= before+int64(*producers) {
			time.Sleep(10 * time.Millisecond)
		}
		end = time.Now()
		fmt.Println("end")
		isOver.Store(true)
	}()
	samples := make([][]sample, *producers)
	inParallel(func(producer int) {
		defer clients[producer].Close()
		for !isOver.Load() {
			samples[producer] = append(samples[producer], transact(ctx, clients[producer], producer))
			committed.Add(1)
		}
	})

	var commits, transactions []time.Duration
	total := *producers
	for _, own := range samples {
		total += len(own)
		for _, one := range own {
			if one.ended.After(start) && one.ended.Before(end) {
				commits, transactions = append(commits, one.commit), append(transactions, one.transaction)
			}
		}
	}
	verify(ctx, total*recordsPerTransaction)
	check(json.NewEncoder(os.Stdout).Encode(map[string]float64{
		"commits":            float64(len(commits)),
		"seconds":            end.Sub(start).Seconds(),
		"commit_p99_ms":      p99Ms(commits),
		"transaction_p99_ms": p99Ms(transactions),
	}))
}
