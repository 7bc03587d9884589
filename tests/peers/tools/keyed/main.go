// The client of tests/peers/run: one franz-go producer of keyed 1 KiB records with acks=all, or one
// consumer. It prints "start" when the measurement begins, "end" when it ends, and then one JSON object.
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"os"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	bootstrap = flag.String("bootstrap", "", "HOST:PORT,...")
	topic     = flag.String("topic", "", "an existing topic")
	rate      = flag.Int("rate", 0, "records per second; 0 is unthrottled")
	linger    = flag.Duration("linger", 5*time.Millisecond, "the producer's linger")
	warmUp    = flag.Duration("warm-up", 2*time.Second, "time before the measurement")
	length    = flag.Duration("time", 5*time.Second, "time of the measurement")
	tail      = flag.Bool("tail", false, "keep a consumer waiting at the end of the topic")
	write     = flag.Int("write", 0, "instead of measuring, write this many records")
	read      = flag.Int("read", 0, "instead of producing, read this many records")
)

const recordBytes, bufferBytes = 1024, 32 << 20

// The key of a record that is followed: when it was due, and its number.
const stampedKeyBytes = 16

var launched = time.Now()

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

// consume passes records to `each` until that returns false.
func consume(ctx context.Context, each func(*kgo.Record, time.Time) bool) {
	client := connect(kgo.ConsumeTopics(*topic))
	defer client.Close()
	for ctx.Err() == nil {
		records, now := client.PollFetches(ctx).RecordIter(), time.Now()
		for !records.Done() {
			if !each(records.Next(), now) {
				return
			}
		}
	}
}

// follow returns the end-to-end latencies of the records that were due during the measurement. Their
// number arrives on `total`; waiting for all of them keeps the slowest in the result.
func follow(ctx context.Context, total <-chan int) []time.Duration {
	var latencies []time.Duration
	var count atomic.Int64
	ctx, stop := context.WithCancel(ctx)
	go func() {
		for wanted := int64(<-total); count.Load() < wanted && ctx.Err() == nil; {
			time.Sleep(10 * time.Millisecond)
		}
		stop()
	}()
	consume(ctx, func(record *kgo.Record, now time.Time) bool {
		if len(record.Key) == stampedKeyBytes {
			due := time.Unix(0, int64(binary.BigEndian.Uint64(record.Key)))
			// An earlier run may have used the topic.
			if due.After(launched) {
				latencies = append(latencies, now.Sub(due))
				count.Add(1)
			}
		}
		return true
	})
	return latencies
}

func p99Ms(latencies []time.Duration) float64 {
	sort.Slice(latencies, func(a, b int) bool { return latencies[a] < latencies[b] })
	return latencies[(len(latencies)*99+99)/100-1].Seconds() * 1000
}

// produce returns the ack latencies of the records that were acknowledged during the measurement.
// At a fixed rate, latency counts from when a record was due. It also returns how many records it stamped.
func produce(ctx context.Context) (latencies []time.Duration, stamped int) {
	client := connect(kgo.DefaultProduceTopic(*topic), kgo.ProducerLinger(*linger),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MaxBufferedRecords(bufferBytes/recordBytes), kgo.MetadataMinAge(100*time.Millisecond))
	defer client.Close()
	value := make([]byte, recordBytes)
	rand.New(rand.NewSource(1)).Read(value)
	check(client.ProduceSync(ctx, &kgo.Record{Value: value}).FirstErr())

	var lock sync.Mutex
	began := time.Now()
	start := began.Add(*warmUp)
	end := start.Add(*length)
	time.AfterFunc(*warmUp, func() { fmt.Println("start") })
	ended := make(chan struct{})
	time.AfterFunc(*warmUp+*length, func() { fmt.Println("end"); close(ended) })
	for sent := 0; ; sent++ {
		due := time.Now()
		if *rate > 0 {
			due = began.Add(time.Duration(sent) * time.Second / time.Duration(*rate))
			time.Sleep(time.Until(due))
		}
		if (*write > 0 && sent == *write) || (*write == 0 && due.After(end)) {
			break
		}
		record := &kgo.Record{Key: strconv.AppendInt(nil, int64(sent), 10), Value: value}
		if *tail && due.After(start) {
			key := binary.BigEndian.AppendUint64(make([]byte, 0, stampedKeyBytes), uint64(due.UnixNano()))
			record.Key = binary.BigEndian.AppendUint64(key, uint64(sent))
			stamped++
		}
		client.Produce(ctx, record, func(_ *kgo.Record, err error) {
			check(err)
			if now := time.Now(); now.After(start) && now.Before(end) {
				lock.Lock()
				latencies = append(latencies, now.Sub(due))
				lock.Unlock()
			}
		})
	}
	check(client.Flush(ctx))
	if *write == 0 {
		<-ended
	}
	return latencies, stamped
}

func main() {
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), *warmUp+*length+2*time.Minute)
	defer cancel()
	if *read > 0 {
		count := 0
		consume(ctx, func(*kgo.Record, time.Time) bool { count++; return count < *read })
		if count < *read {
			log.Fatalf("read %d of %d records", count, *read)
		}
		return
	}
	total, followed := make(chan int, 1), make(chan []time.Duration, 1)
	if *tail {
		go func() { followed <- follow(ctx, total) }()
	}
	latencies, stamped := produce(ctx)
	if *write > 0 {
		return
	}
	if len(latencies) == 0 {
		log.Fatal("nothing was acknowledged during the measurement")
	}
	outcome := map[string]float64{
		"records":  float64(len(latencies)),
		"mb_per_s": float64(len(latencies)*recordBytes) / 1e6 / length.Seconds(),
		"p99_ms":   p99Ms(latencies),
	}
	if *tail {
		total <- stamped
		delays := <-followed
		if stamped == 0 || len(delays) != stamped {
			log.Fatalf("the consumer got %d of %d records", len(delays), stamped)
		}
		outcome["end_to_end_ms"] = p99Ms(delays)
		// Its reads would be missing from the brokers' cost.
		if outcome["end_to_end_ms"] > float64((*warmUp + *length).Milliseconds()) {
			log.Fatal("the consumer fell behind")
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(outcome))
}
