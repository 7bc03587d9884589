// The franz-go copier; copiers.rs describes what it does. It is built with the module in ../groups/franz.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	// franz-go does not retry every refused connection to a killed broker. The transaction's outcome
	// is then unknown, and a new session resolves it. An error from a broker stays fatal.
	for {
		err := copyRecords()
		if !errors.Is(err, syscall.ECONNREFUSED) {
			log.Fatal(err)
		}
		log.Print("starting a new session: ", err)
	}
}

func copyRecords() error {
	bootstrap, group, id, input, output := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(strings.Split(bootstrap, ",")...),
		kgo.TransactionalID(id),
		kgo.TransactionTimeout(2*time.Minute),
		kgo.DefaultProduceTopic(output),
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(input),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.RequireStableFetchOffsets(),
		kgo.SessionTimeout(6*time.Second),
		kgo.HeartbeatInterval(500*time.Millisecond),
		kgo.FetchMaxWait(100*time.Millisecond),
		kgo.MetadataMinAge(200*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }),
		kgo.RequestRetries(1000),
		kgo.RetryTimeout(2*time.Minute),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
	)
	if err != nil {
		return err
	}
	defer session.Close()
	ctx := context.Background()
	// Aborts a predecessor's transaction, whose pending offsets would block the first poll.
	if _, _, err := session.Client().ProducerID(ctx); err != nil {
		return fmt.Errorf("InitProducerId: %w", err)
	}
	for transactions := 1; ; {
		var copies []*kgo.Record
		session.PollFetches(ctx).EachRecord(func(record *kgo.Record) {
			copies = append(copies, &kgo.Record{Key: record.Key, Value: bytes.ToUpper(record.Value)})
		})
		if len(copies) == 0 {
			continue
		}
		if err := session.Begin(); err != nil {
			return fmt.Errorf("begin: %w", err)
		}
		err := session.ProduceSync(ctx, copies...).FirstErr()
		if err != nil {
			log.Print("aborting: ", err)
		}
		// After an abort the session rewinds to the committed offsets.
		if _, err := session.End(ctx, kgo.TransactionEndTry(err == nil && transactions%5 != 0)); err != nil {
			return fmt.Errorf("end: %w", err)
		}
		transactions++
	}
}
