// Runs instances of the franz-go applications, each on a goroutine. applications.py describes its input and output.
// It is built with the module in ../groups/franz, and needs its current franz-go.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const transactionPause = 1200 * time.Millisecond

var (
	bootstrap     = strings.Split(os.Args[1], ",")
	partitions, _ = strconv.Atoi(os.Args[2])
	intervalMs, _ = strconv.Atoi(os.Args[3])
	// For calls that a stop must not interrupt.
	always = context.Background()
)

type instance struct {
	application, name, kind, protocol, topic string
	running                                  context.Context
}

func (it instance) say(event, detail string) {
	os.Stdout.WriteString(fmt.Sprintln(time.Now().UnixMilli(), it.application, it.name, event, detail))
}

func (it instance) check(err error) {
	if err == nil || errors.Is(err, context.Canceled) && it.running.Err() != nil {
		return
	}
	kind := "CLIENT"
	if refusal := (*kerr.Error)(nil); errors.As(err, &refusal) {
		kind = refusal.Message
	}
	it.say("failed", kind+" "+strings.ReplaceAll(err.Error(), "\n", " "))
}

// An instance that dies is started again, as by a supervisor.
func (it instance) run() {
	for it.running.Err() == nil {
		switch it.kind {
		case "producer":
			it.check(it.produce())
		case "transactional":
			it.check(it.copy())
		default:
			it.check(it.consume())
		}
	}
	it.say("stopped", "-")
}

func (it instance) member(own ...kgo.Opt) []kgo.Opt {
	if it.protocol == "consumer" {
		own = append(own, kgo.ServerSideBalancer())
	}
	return append(own, kgo.SeedBrokers(bootstrap...), kgo.ConsumerGroup(it.application), kgo.ConsumeTopics(it.topic))
}

func (it instance) records(fetches kgo.Fetches) []*kgo.Record {
	fetches.EachError(func(_ string, _ int32, err error) { it.check(err) })
	return fetches.Records()
}

func (it instance) produce() error {
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer client.Close()
	for n := 0; it.running.Err() == nil; n++ {
		value := fmt.Sprint(n, ":", time.Now().UnixMilli())
		record := &kgo.Record{Topic: it.topic, Partition: int32(n % partitions), Value: []byte(value)}
		client.Produce(always, record, func(_ *kgo.Record, err error) {
			if it.check(err); err == nil {
				it.say("handled", value)
			}
		})
		time.Sleep(time.Duration(intervalMs) * time.Millisecond)
	}
	return client.Flush(always)
}

func (it instance) consume() error {
	options := it.member()
	if it.kind == "each-record" {
		options = append(options, kgo.DisableAutoCommit())
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	defer client.Close()
	for it.running.Err() == nil {
		for _, record := range it.records(client.PollFetches(it.running)) {
			it.say("handled", string(record.Value))
			if it.kind == "each-record" {
				it.check(client.CommitRecords(always, record))
			}
		}
	}
	return nil
}

func (it instance) copy() error {
	session, err := kgo.NewGroupTransactSession(it.member(
		kgo.TransactionalID(it.application+"-"+it.name),
		kgo.DefaultProduceTopic(it.application),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	)...)
	if err != nil {
		return err
	}
	defer session.Close()
	for it.running.Err() == nil {
		var copies []*kgo.Record
		for _, record := range it.records(session.PollFetches(it.running)) {
			copies = append(copies, &kgo.Record{Value: record.Value})
		}
		if len(copies) == 0 {
			continue
		}
		if err := session.Begin(); err != nil {
			return err
		}
		err := session.ProduceSync(always, copies...).FirstErr()
		it.check(err)
		// A rebalance aborts the transaction without an error, and the session rewinds.
		committed, err := session.End(always, kgo.TransactionEndTry(err == nil))
		if err != nil {
			return err
		}
		for _, record := range copies {
			if committed {
				it.say("handled", string(record.Value))
			}
		}
		time.Sleep(transactionPause)
	}
	return nil
}

func main() {
	stops := map[string]context.CancelFunc{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Fields(input.Text())
		name := words[1] + "-" + words[2]
		if words[0] == "start" {
			running, stop := context.WithCancel(always)
			stops[name] = stop
			go instance{words[1], words[2], words[3], words[4], words[5], running}.run()
		} else {
			stops[name]()
		}
	}
}
