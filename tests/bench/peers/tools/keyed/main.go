// The franz-go client of `tests/bench/peers/run loads`: producers of keyed 1 KiB records with acks=all, and their
// consumers. It prints "start" when the measurement begins, "end" when it ends, and then one JSON object.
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
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	bootstrap  = flag.String("bootstrap", "", "HOST:PORT,...")
	topic      = flag.String("topic", "", "an existing topic")
	partitions = flag.Int("partitions", 1, "its partitions")
	producers  = flag.Int("producers", 1, "if there are several, each has its own connections and one record in flight")
	rate       = flag.Int("rate", 0, "records per second; 0 is unthrottled")
	linger     = flag.Duration("linger", 5*time.Millisecond, "the producer's linger")
	warmUp     = flag.Duration("warm-up", 2*time.Second, "time before the measurement")
	length     = flag.Duration("time", 5*time.Second, "time of the measurement")
	tail       = flag.Bool("tail", false, "keep a consumer waiting at the end of the topic")
	groups     = flag.Int("groups", 0, "keep so many consumer groups waiting there, with one member each")
	write      = flag.Int("write", 0, "write this many records, however long that takes")
	read       = flag.Int("read", 0, "measure until this many old records are read, while the writes go on")
)

const recordBytes, bufferBytes = 1024, 32 << 20

// The key of a record that is followed: when it was due, and its number.
const stampedKeyBytes = 16

var launched = time.Now()

// Only the records and the Produce requests of the measurement count.
var (
	isMeasuring, isOver    atomic.Bool
	requests, sent, stamps atomic.Int64
	ackLock                sync.Mutex
	ackLatencies           []time.Duration
)

type requestCounter struct{}

func (requestCounter) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.Produce.Int16() && isMeasuring.Load() {
		requests.Add(1)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect(options ...kgo.Opt) *kgo.Client {
	// An outside broker creates its topic on first use.
	options = append(options, kgo.AllowAutoTopicCreation())
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(*bootstrap, ",")...))...)
	check(err)
	return client
}

// consume passes records to `each` until that returns false.
func consume(ctx context.Context, each func(*kgo.Record, time.Time) bool, options ...kgo.Opt) {
	client := connect(append(options, kgo.ConsumeTopics(*topic))...)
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
// number arrives on `total`; waiting for all of them keeps the slowest in the result. It calls `reading`
// at its first record.
func follow(ctx context.Context, total <-chan int, reading func(), options ...kgo.Opt) []time.Duration {
	var first sync.Once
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
		first.Do(reading)
		if len(record.Key) == stampedKeyBytes {
			due := time.Unix(0, int64(binary.BigEndian.Uint64(record.Key)))
			// An earlier run may have used the topic.
			if due.After(launched) {
				latencies = append(latencies, now.Sub(due))
				count.Add(1)
			}
		}
		return true
	}, options...)
	return latencies
}

// followers returns the options of each consumer that reads along.
func followers() (all [][]kgo.Opt) {
	if *tail {
		all = append(all, nil)
	}
	for group := range *groups {
		// By default, a short measurement might see no commit, and a new coordinator would be found late.
		all = append(all, []kgo.Opt{kgo.ConsumerGroup(fmt.Sprint(*topic, "-", group)), kgo.AutoCommitInterval(time.Second),
			kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }), kgo.RequestRetries(300)})
	}
	return all
}

// prime writes to every partition, so that even a short warm-up starts with all logs open and all leaders ready.
func prime(ctx context.Context) {
	client := connect(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(100*time.Millisecond))
	defer client.Close()
	records := make([]*kgo.Record, *partitions)
	for at := range records {
		records[at] = &kgo.Record{Topic: *topic, Partition: int32(at)}
	}
	check(client.ProduceSync(ctx, records...).FirstErr())
}

// catchUp reads a backlog from its start.
func catchUp(ctx context.Context) {
	count := 0
	consume(ctx, func(*kgo.Record, time.Time) bool { count++; return count < *read })
	if count < *read {
		log.Fatalf("read %d of %d records", count, *read)
	}
}

func percentileMs(latencies []time.Duration, percent int) float64 {
	slices.Sort(latencies)
	return latencies[(len(latencies)*percent+99)/100-1].Seconds() * 1000
}

func acknowledged() int {
	ackLock.Lock()
	defer ackLock.Unlock()
	return len(ackLatencies)
}

// produce calls `ready` at its first ack, and sends until the measurement is over, or until it has sent -write
// records. At a fixed rate, latency counts from when a record was due.
func produce(ctx context.Context, isFollowed bool, ready func()) {
	client := connect(kgo.DefaultProduceTopic(*topic), kgo.ProducerLinger(*linger),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.WithHooks(requestCounter{}),
		kgo.MaxBufferedRecords(bufferBytes/recordBytes), kgo.MetadataMinAge(100*time.Millisecond))
	defer client.Close()
	value := make([]byte, recordBytes)
	rand.New(rand.NewSource(1)).Read(value)
	check(client.ProduceSync(ctx, &kgo.Record{Value: value}).FirstErr())
	ready()

	began := time.Now()
	for own := 0; !isOver.Load() && (*write == 0 || own < *write); own++ {
		due := time.Now()
		if *rate > 0 {
			due = began.Add(time.Duration(own) * time.Second / time.Duration(*rate))
			time.Sleep(time.Until(due))
		}
		number := sent.Add(1)
		record := &kgo.Record{Key: strconv.AppendInt(nil, number, 10), Value: value}
		if isFollowed && isMeasuring.Load() {
			key := binary.BigEndian.AppendUint64(make([]byte, 0, stampedKeyBytes), uint64(due.UnixNano()))
			record.Key = binary.BigEndian.AppendUint64(key, uint64(number))
			stamps.Add(1)
		}
		done := func(_ *kgo.Record, err error) {
			check(err)
			if isMeasuring.Load() {
				ackLock.Lock()
				ackLatencies = append(ackLatencies, time.Since(due))
				ackLock.Unlock()
			}
		}
		if *producers > 1 {
			done(record, client.ProduceSync(ctx, record).FirstErr())
		} else {
			client.Produce(ctx, record, done)
		}
	}
	check(client.Flush(ctx))
}

// measure returns the seconds that `wait` took.
func measure(wait func()) float64 {
	fmt.Println("start")
	began := time.Now()
	isMeasuring.Store(true)
	wait()
	isMeasuring.Store(false)
	isOver.Store(true)
	fmt.Println("end")
	return time.Since(began).Seconds()
}

// measureFlow runs the producers, and measures after the warm-up.
func measureFlow(ctx context.Context, isFollowed bool) float64 {
	var ready, producing sync.WaitGroup
	ready.Add(*producers)
	for range *producers {
		producing.Go(func() { produce(ctx, isFollowed, ready.Done) })
	}
	defer producing.Wait()
	ready.Wait()
	time.Sleep(*warmUp)
	return measure(func() {
		if *read > 0 {
			catchUp(ctx)
		} else {
			time.Sleep(*length)
		}
		// On a busy machine, a short measurement goes on until it has something to report.
		for acknowledged() == 0 || (isFollowed && stamps.Load() == 0) {
			check(ctx.Err())
			time.Sleep(10 * time.Millisecond)
		}
	})
}

func main() {
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), *warmUp+*length+5*time.Minute)
	defer cancel()
	prime(ctx)
	readers := followers()
	total, reading := make(chan int, len(readers)), make(chan struct{}, len(readers))
	followed := make([][]time.Duration, len(readers))
	var following sync.WaitGroup
	for at, options := range readers {
		following.Go(func() { followed[at] = follow(ctx, total, func() { reading <- struct{}{} }, options...) })
	}
	for range readers {
		select {
		case <-reading:
		case <-ctx.Done():
			log.Fatal("a consumer did not start reading")
		}
	}
	outcome := map[string]float64{}
	if *write > 0 {
		outcome["seconds"] = measure(func() { produce(ctx, len(readers) > 0, func() {}) })
	} else {
		outcome["seconds"] = measureFlow(ctx, len(readers) > 0)
	}
	outcome["records"] = float64(len(ackLatencies))
	outcome["requests"] = float64(requests.Load())
	outcome["sent"] = float64(sent.Load())
	outcome["p99_ms"] = percentileMs(ackLatencies, 99)
	if len(readers) > 0 {
		stamped := int(stamps.Load())
		for range readers {
			total <- stamped
		}
		following.Wait()
		delays := slices.Concat(followed...)
		if len(delays) != stamped*len(readers) {
			log.Fatalf("the consumers got %d of %d records", len(delays), stamped*len(readers))
		}
		outcome["end_to_end_ms"] = percentileMs(delays, 99)
		outcome["end_to_end_p50_ms"] = percentileMs(delays, 50)
	}
	check(json.NewEncoder(os.Stdout).Encode(outcome))
}
