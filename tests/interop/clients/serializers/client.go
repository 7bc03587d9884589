// franz-go's registry client and Serde. mod.rs describes the arguments. It is built with the module in ../groups/franz.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
)

const subject = "go-value"

type order struct {
	Round int `json:"round"`
}

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func expect(holds bool, details ...any) {
	if !holds {
		log.Panic(details...)
	}
}

// schema accepts more with each round.
func schema(round int) sr.Schema {
	text := fmt.Sprintf(`{"type":"object","properties":{"round":{"type":"integer","maximum":%d}}}`, round)
	return sr.Schema{Schema: text, Type: sr.TypeJSON}
}

func roundTrip(registry *sr.Client, kafka *kgo.Client, round int) {
	created := must(registry.CreateSchema(ctx, subject, schema(round)))
	expect(created.Version == round+1, created)
	expect(must(registry.LookupSchema(ctx, subject, schema(round))).ID == created.ID)
	expect(!must(registry.CheckCompatibility(ctx, subject, -1, schema(round-1))).Is)

	var serde sr.Serde
	serde.Register(created.ID, order{}, sr.EncodeFn(json.Marshal), sr.DecodeFn(json.Unmarshal))
	must(kafka.ProduceSync(ctx, kgo.SliceRecord(serde.MustEncode(order{round}))).First())
	var records []*kgo.Record
	for len(records) == 0 {
		records = kafka.PollFetches(ctx).Records()
	}
	var read order
	expect(len(records) == 1 && serde.Decode(records[0].Value, &read) == nil && read.Round == round, records)
	expect(must(registry.SchemaByID(ctx, created.ID)).Schema == schema(round).Schema)

	if round == 0 {
		_, err := kafka.ProduceSync(ctx, kgo.SliceRecord(serde.MustEncode(order{1}))).First()
		expect(errors.Is(err, kerr.InvalidRecord), err)
		administer(registry)
	}
}

// administer uses the calls that tools make, in a context of its own.
func administer(registry *sr.Client) {
	ctx := sr.InContext(ctx, ".tools")
	base := must(registry.CreateSchema(ctx, "a/base", sr.Schema{Schema: `{"type":"fixed","name":"F","size":1}`}))
	references := []sr.SchemaReference{{Name: "F", Subject: "a/base", Version: 1}}
	must(registry.CreateSchema(ctx, "user", sr.Schema{Schema: `["null","F"]`, References: references}))
	expect(len(must(registry.SchemaReferences(ctx, "a/base", 1))) == 1)
	expect(len(must(registry.AllSchemas(ctx))) == 2 && len(must(registry.SupportedTypes(ctx))) == 3)
	expect(must(registry.SchemaTextByID(ctx, base.ID)) == base.Schema.Schema)

	set := registry.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatFull}, "user")[0]
	expect(set.Err == nil && registry.Compatibility(ctx, "user")[0].Level == sr.CompatFull, set)
	expect(registry.ResetCompatibility(ctx, "user")[0].Err == nil)
	mode := registry.SetMode(ctx, sr.ModeReadOnly, "user")[0]
	expect(mode.Err == nil && registry.Mode(ctx, "user")[0].Mode == sr.ModeReadOnly, mode)
	expect(registry.ResetMode(ctx, "user")[0].Err == nil)

	var refusal *sr.ResponseError
	_, err := registry.DeleteSubject(ctx, "a/base", sr.SoftDelete)
	expect(errors.As(err, &refusal) && refusal.ErrorCode == 42206, err)
	must(registry.DeleteSubject(ctx, "user", sr.SoftDelete))
	must(registry.DeleteSubject(ctx, "user", sr.HardDelete))
	expect(len(must(registry.Subjects(ctx))) == 1)
}

func main() {
	registry := must(sr.NewClient(sr.URLs(strings.Split(os.Args[2], ",")...), sr.HTTPClient(&http.Client{Timeout: time.Minute})))
	kafka := must(kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.DefaultProduceTopic("go"),
		kgo.ConsumeTopics("go"), kgo.MetadataMinAge(100*time.Millisecond)))
	for round, input := 0, bufio.NewScanner(os.Stdin); input.Scan(); round++ {
		roundTrip(registry, kafka, round)
		fmt.Println("ok")
	}
}
