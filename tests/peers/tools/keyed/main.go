// The client of tests/peers/run: one franz-go producer of keyed 1 KiB records with acks=all, or one
// consumer. It prints "start" when the measurement begins, and one JSON object when it ends.
package main

import (
	"context"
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

// consume reads until it has that many records, or the context ends.
func consume(ctx context.Context, records int) int {
	client := connect(kgo.ConsumeTopics(*topic))
	defer client.Close()
	count := 0
	for count < records && ctx.Err() == nil {
		count += client.PollFetches(ctx).NumRecords()
	}
	return count
}

// produce returns the ack latencies of the records that were acknowledged during the measurement.
// At a fixed rate, latency counts from when a record was due.
func produce(ctx context.Context) []time.Duration {
	client := connect(kgo.DefaultProduceTopic(*topic), kgo.ProducerLinger(*linger),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MaxBufferedRecords(bufferBytes/recordBytes), kgo.MetadataMinAge(100*time.Millisecond))
	defer client.Close()
	value := make([]byte, recordBytes)
	rand.New(rand.NewSource(1)).Read(value)
	check(client.ProduceSync(ctx, &kgo.Record{Value: value}).FirstErr())

	var lock sync.Mutex
	var latencies []time.Duration
	began := time.Now()
	start := began.Add(*warmUp)
	end := start.Add(*length)
	time.AfterFunc(*warmUp, func() { fmt.Println("start") })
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
	return latencies
}

func main() {
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), *warmUp+*length+2*time.Minute)
	defer cancel()
	if *read > 0 {
		if count := consume(ctx, *read); count < *read {
			log.Fatalf("read %d of %d records", count, *read)
		}
		return
	}
	tailed := make(chan int, 1)
	tailing, stop := context.WithCancel(ctx)
	defer stop()
	if *tail {
		go func() { tailed <- consume(tailing, 1<<62) }()
	}
	latencies := produce(ctx)
	if *write > 0 {
		return
	}
	if len(latencies) == 0 {
		log.Fatal("nothing was acknowledged during the measurement")
	}
	if stop(); *tail && <-tailed < len(latencies) {
		log.Fatal("the consumer fell behind")
	}
	sort.Slice(latencies, func(a, b int) bool { return latencies[a] < latencies[b] })
	check(json.NewEncoder(os.Stdout).Encode(map[string]float64{
		"records":  float64(len(latencies)),
		"mb_per_s": float64(len(latencies)*recordBytes) / 1e6 / length.Seconds(),
		"p99_ms":   latencies[(len(latencies)*99+99)/100-1].Seconds() * 1000,
	}))
}
