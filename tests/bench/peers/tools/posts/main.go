// The client of `tests/bench/peers/run http`: connections that each repeat one write, over HTTP or Kafka's protocol.
// It prints "start" and "end" around its measurement, and then one JSON object. Any failed write ends it.
package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

var (
	port        = flag.Int("port", 0, "a port on loopback")
	protocol    = flag.String("protocol", "v1", "v1, keyed (v1 with an Idempotency-Key), v2 or kafka")
	topic       = flag.String("topic", "", "a topic with one partition")
	connections = flag.Int("connections", 64, "each has one request in flight")
	records     = flag.Int("records", 1, "records of 1 KiB in a request")
	length      = flag.Duration("time", 3*time.Second, "time of the measurement")
	value       = `"` + strings.Repeat("x", 1022) + `"`
)

const keyPlaceholder = "################"

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func pack(fields ...any) (packed []byte) {
	for _, field := range fields {
		packed = must(binary.Append(packed, binary.BigEndian, field))
	}
	return packed
}

// Produce version 7 with acks=all, and without a producer id.
func kafkaRequest() []byte {
	now, count := time.Now().UnixMilli(), int32(*records)
	checked := pack(int16(0), count-1, now, now, int64(-1), int16(-1), int32(-1), count)
	for delta := range int64(count) {
		record := []byte{0}
		for _, number := range []int64{0, delta, -1, int64(len(value))} {
			record = binary.AppendVarint(record, number)
		}
		record = append(append(record, value...), 0)
		checked = append(binary.AppendVarint(checked, int64(len(record))), record...)
	}
	crc := crc32.Checksum(checked, crc32.MakeTable(crc32.Castagnoli))
	batch := pack(int64(0), int32(len(checked)+9), int32(-1), int8(2), crc, checked)
	header := pack(int16(0), int16(7), int32(0), int16(-1))
	data := pack(int32(1), int16(len(*topic)), []byte(*topic), int32(1), int32(0), int32(len(batch)), batch)
	request := pack(header, int16(-1), int16(-1), int32(30000), data)
	return pack(int32(len(request)), request)
}

func readKafka(reader *bufio.Reader) {
	response := must(reader.Peek(4 + int(binary.BigEndian.Uint32(must(reader.Peek(4))))))
	if code := binary.BigEndian.Uint16(response[22+len(*topic):]); code != 0 {
		log.Fatalf("error code %d", code)
	}
	must(reader.Discard(len(response)))
}

func httpRequest() []byte {
	path, header, body := "/v1/topics/"+*topic+"/records", "", value
	if *records > 1 {
		path, body = path+"?input=lines", strings.Repeat(value+"\n", *records)
	}
	switch *protocol {
	case "keyed":
		header = "Idempotency-Key: " + keyPlaceholder + "\r\n"
	case "v2":
		path, header = "/topics/"+*topic, "Content-Type: application/vnd.kafka.json.v2+json\r\n"
		body = `{"records":[` + strings.Repeat(`,{"value":`+value+`}`, *records)[1:] + `]}`
	}
	return fmt.Appendf(nil, "POST %s HTTP/1.1\r\nHost: 127.0.0.1:%d\r\n%sContent-Length: %d\r\n\r\n%s",
		path, *port, header, len(body), body)
}

func readHTTP(reader *bufio.Reader) {
	isOK, size := bytes.HasPrefix(must(reader.ReadSlice('\n')), []byte("HTTP/1.1 200")), 0
	for line := must(reader.ReadSlice('\n')); len(line) > 2; line = must(reader.ReadSlice('\n')) {
		if name, text, _ := bytes.Cut(line, []byte(":")); bytes.EqualFold(name, []byte("content-length")) {
			size = must(strconv.Atoi(string(bytes.TrimSpace(text))))
		}
	}
	body := make([]byte, size)
	must(io.ReadFull(reader, body))
	// A proxy may give 200 for a failed record.
	if !isOK || bytes.Count(body, []byte(`"offset":`)) != *records {
		log.Fatalf("a write failed: %.500s", body)
	}
}

func main() {
	flag.Parse()
	prepare, read := httpRequest, readHTTP
	if *protocol == "kafka" {
		prepare, read = kafkaRequest, readKafka
	}
	var done, keys atomic.Int64
	for range *connections {
		connection, request := must(net.Dial("tcp", fmt.Sprint("127.0.0.1:", *port))), prepare()
		reader, keyAt := bufio.NewReader(connection), bytes.Index(request, []byte(keyPlaceholder))
		go func() {
			for {
				if keyAt >= 0 {
					copy(request[keyAt:], strconv.FormatInt(keys.Add(1), 10))
				}
				must(connection.Write(request))
				read(reader)
				done.Add(1)
			}
		}()
	}
	for begun := time.Now(); done.Load() < int64(2**connections); time.Sleep(300 * time.Millisecond) {
		if time.Since(begun) > 5*time.Minute {
			log.Fatal("the first writes got no response")
		}
	}
	done.Store(0)
	fmt.Println("start")
	time.Sleep(*length)
	// On a busy machine, a short measurement goes on until it has something to report.
	for done.Load() == 0 {
		time.Sleep(10 * time.Millisecond)
	}
	fmt.Printf("end\n{\"records\": %d}\n", done.Load()*int64(*records))
}
