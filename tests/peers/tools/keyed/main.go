// The client of tests/peers/run: one franz-go producer of keyed 1 KiB records with acks=all, or one
// consumer of a backlog. It prints "start" when the measurement begins, "end" when it ends, and then one
// JSON object.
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
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	bootstrap  = flag.String("bootstrap", "", "HOST:PORT,...")
	topic      = flag.String("topic", "", "an existing topic")
	partitions = flag.Int("partitions", 1, "its partitions")
	codec      = flag.String("codec", "none", "none, with random values; or lz4 or zstd, with JSON")
	rate       = flag.Int("rate", 0, "records per second; 0 is unthrottled")
	linger     = flag.Duration("linger", 5*time.Millisecond, "the producer's linger")
	warmUp     = flag.Duration("warm-up", 2*time.Second, "time before the measurement")
	length     = flag.Duration("time", 5*time.Second, "time of the measurement")
	tail       = flag.Bool("tail", false, "keep a consumer waiting at the end of the topic")
	groups     = flag.Int("groups", 0, "keep so many consumer groups waiting there, with one member each")
	write      = flag.Int("write", 0, "instead of measuring, write this many records")
	read       = flag.Int("read", 0, "instead of producing, read this many records")
)

const recordBytes, bufferBytes = 1024, 32 << 20

// The key of a record that is followed: when it was due, and its number.
const stampedKeyBytes = 16

var launched = time.Now()

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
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

// values returns what is sent in rotation. For a codec, they are JSON events, and more than fit into a batch.
func values() [][]byte {
	random := rand.New(rand.NewSource(1))
	if *codec == "none" {
		value := make([]byte, recordBytes)
		random.Read(value)
		return [][]byte{value}
	}
	actions := []string{"viewed", "searched", "added_to_cart", "ordered", "returned"}
	all := make([][]byte, 4096)
	for at := range all {
		var value []byte
		for len(value) < recordBytes {
			value = fmt.Appendf(value, `{"user":%d,"session":"%08x","action":"%s","page":"/products/%d","cents":%d,"currency":"EUR"},`,
				random.Intn(100_000), random.Uint32(), actions[random.Intn(len(actions))], random.Intn(1000), random.Intn(10_000))
		}
		all[at] = value[:recordBytes]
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
func catchUp(ctx context.Context) map[string]float64 {
	fmt.Println("start")
	count, began, ended := 0, time.Now(), time.Time{}
	consume(ctx, func(_ *kgo.Record, now time.Time) bool { count++; ended = now; return count < *read })
	fmt.Println("end")
	if count < *read {
		log.Fatalf("read %d of %d records", count, *read)
	}
	return map[string]float64{"records": float64(count), "mb_per_s": float64(count*recordBytes) / 1e6 / ended.Sub(began).Seconds()}
}

func p99Ms(latencies []time.Duration) float64 {
	sort.Slice(latencies, func(a, b int) bool { return latencies[a] < latencies[b] })
	return latencies[(len(latencies)*99+99)/100-1].Seconds() * 1000
}

// produce returns the ack latencies of the records that were acknowledged during the measurement.
// At a fixed rate, latency counts from when a record was due. It also returns how many records it stamped and sent.
func produce(ctx context.Context) (latencies []time.Duration, stamped, sent int) {
	client := connect(kgo.DefaultProduceTopic(*topic), kgo.ProducerLinger(*linger),
		kgo.ProducerBatchCompression(codecs[*codec]),
		kgo.MaxBufferedRecords(bufferBytes/recordBytes), kgo.MetadataMinAge(100*time.Millisecond))
	defer client.Close()
	values, isFollowed := values(), *tail || *groups > 0
	check(client.ProduceSync(ctx, &kgo.Record{Value: values[0]}).FirstErr())

	var lock sync.Mutex
	began := time.Now()
	start := began.Add(*warmUp)
	end := start.Add(*length)
	time.AfterFunc(*warmUp, func() { fmt.Println("start") })
	ended := make(chan struct{})
	time.AfterFunc(*warmUp+*length, func() { fmt.Println("end"); close(ended) })
	for ; ; sent++ {
		due := time.Now()
		if *rate > 0 {
			due = began.Add(time.Duration(sent) * time.Second / time.Duration(*rate))
			time.Sleep(time.Until(due))
		}
		if (*write > 0 && sent == *write) || (*write == 0 && due.After(end)) {
			break
		}
		record := &kgo.Record{Key: strconv.AppendInt(nil, int64(sent), 10), Value: values[sent%len(values)]}
		if isFollowed && due.After(start) {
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
	return latencies, stamped, sent
}

func main() {
	flag.Parse()
	if _, known := codecs[*codec]; !known {
		log.Fatalf("there is no codec %s", *codec)
	}
	ctx, cancel := context.WithTimeout(context.Background(), *warmUp+*length+2*time.Minute)
	defer cancel()
	if *read > 0 {
		check(json.NewEncoder(os.Stdout).Encode(catchUp(ctx)))
		return
	}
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
	latencies, stamped, sent := produce(ctx)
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
		"sent":     float64(sent),
	}
	if len(readers) > 0 {
		for range readers {
			total <- stamped
		}
		following.Wait()
		delays := slices.Concat(followed...)
		if stamped == 0 || len(delays) != stamped*len(readers) {
			log.Fatalf("the consumers got %d of %d records", len(delays), stamped*len(readers))
		}
		outcome["end_to_end_ms"] = p99Ms(delays)
		// Its reads would be missing from the brokers' cost. Time before the ack is not the consumer's lag.
		if outcome["end_to_end_ms"]-outcome["p99_ms"] > float64((*warmUp + *length).Milliseconds()) {
			log.Fatal("the consumer fell behind")
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(outcome))
}
