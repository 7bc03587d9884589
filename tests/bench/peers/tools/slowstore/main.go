// An S3 server in memory, on loopback, that adds 50 ms to each request and checks no signature. It
// shares the CPUs with the broker, so the bucket "discard" keeps only the size of data objects.
//
//	slowstore        prints its address and serves; GET /stats returns its counters
//	slowstore PORT   prints the bytes per second that 8 parallel ranged GETs of 4 MiB get from it
package main

import (
	"bytes"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	delay      = 50 * time.Millisecond
	readers    = 8
	rangeBytes = 4 << 20
	rounds     = 30
)

type object struct {
	size int
	data []byte
}

type store struct {
	mutex   sync.Mutex
	objects map[string]object
	stats   map[string]int
}

var scratch = sync.Pool{New: func() any { return new([256 << 10]byte) }}

func (s *store) locked(work func()) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	work()
}

func (s *store) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	bucket, key, _ := strings.Cut(r.URL.Path[1:], "/")
	if bucket == "stats" {
		s.locked(func() { json.NewEncoder(w).Encode(s.stats) })
		return
	}
	time.Sleep(delay)
	w.Header().Set("ETag", `"0"`)
	kind := "GET"
	switch {
	case r.Method == http.MethodPut:
		kind = "PUT"
		s.put(w, r, key, bucket == "discard")
	case r.Method == http.MethodPost:
		kind = "DELETE"
		s.remove(w, r)
	case key == "":
		kind = "LIST"
		s.list(w, r.FormValue("prefix"), r.FormValue("delimiter"))
	default:
		s.get(w, r, key)
	}
	s.locked(func() { s.stats[kind]++ })
}

// drain reads in larger pieces than io.Discard does.
func drain(body io.Reader) (int64, error) {
	buffer := scratch.Get().(*[256 << 10]byte)
	defer scratch.Put(buffer)
	return io.CopyBuffer(struct{ io.Writer }{io.Discard}, body, buffer[:])
}

func (s *store) put(w http.ResponseWriter, r *http.Request, key string, discards bool) {
	stored, isData := object{size: int(r.ContentLength)}, strings.HasSuffix(key, ".data")
	var err error
	if isData && discards {
		_, err = drain(r.Body)
	} else {
		stored.data = make([]byte, stored.size)
		_, err = io.ReadFull(r.Body, stored.data)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.locked(func() {
		s.objects[key] = stored
		s.stats["put_bytes"] += stored.size
		if isData {
			s.stats["objects"]++
			s.stats["uploaded"] += stored.size
		}
	})
}

func (s *store) get(w http.ResponseWriter, r *http.Request, key string) {
	var stored object
	s.locked(func() { stored = s.objects[key] })
	// A node that missed a discarded object before an eviction would upload it again.
	if r.Method == http.MethodHead && stored.size > 0 {
		w.Header().Set("Content-Length", strconv.Itoa(stored.size))
		return
	}
	data := stored.data
	if data == nil {
		http.NotFound(w, r)
		return
	}
	status, first, last := http.StatusOK, 0, 0
	if _, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", &first, &last); err == nil {
		last = min(last, len(data)-1)
		w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", first, last, len(data)))
		status, data = http.StatusPartialContent, data[first:last+1]
	}
	s.locked(func() { s.stats["downloaded"] += len(data) })
	w.Header().Set("Content-Length", strconv.Itoa(len(data)))
	w.WriteHeader(status)
	w.Write(data)
}

func (s *store) remove(w http.ResponseWriter, r *http.Request) {
	var request struct {
		Keys []string `xml:"Object>Key"`
	}
	if err := xml.NewDecoder(r.Body).Decode(&request); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	fmt.Fprint(w, "<DeleteResult>")
	for _, key := range request.Keys {
		s.locked(func() { delete(s.objects, key) })
		fmt.Fprintf(w, "<Deleted><Key>%s</Key></Deleted>", key)
	}
	fmt.Fprint(w, "</DeleteResult>")
}

func (s *store) list(w http.ResponseWriter, prefix, delimiter string) {
	entries := map[string]string{}
	s.locked(func() {
		for key, stored := range s.objects {
			rest, matches := strings.CutPrefix(key, prefix)
			if !matches {
				continue
			}
			if name, _, isBelow := strings.Cut(rest, delimiter); isBelow && delimiter != "" {
				entries[name] = "<CommonPrefixes><Prefix>" + prefix + name + delimiter + "</Prefix></CommonPrefixes>"
			} else {
				entries[rest] = fmt.Sprintf("<Contents><Key>%s</Key><Size>%d</Size>"+
					"<LastModified>2020-01-01T00:00:00Z</LastModified></Contents>", key, stored.size)
			}
		}
	})
	fmt.Fprintf(w, "<ListBucketResult>%s</ListBucketResult>", strings.Join(slices.Sorted(maps.Values(entries)), ""))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func parallelRate(port string) float64 {
	url := "http://127.0.0.1:" + port + "/keep/probe"
	client := http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: readers}, Timeout: time.Minute}
	content := bytes.NewReader(make([]byte, readers*rangeBytes))
	must(client.Do(must(http.NewRequest(http.MethodPut, url, content)))).Body.Close()
	var group sync.WaitGroup
	began := time.Now()
	for reader := range readers {
		group.Go(func() {
			request := must(http.NewRequest(http.MethodGet, url, nil))
			request.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", reader*rangeBytes, (reader+1)*rangeBytes-1))
			for range rounds {
				response := must(client.Do(request))
				if must(drain(response.Body)) != rangeBytes {
					log.Fatal("a short response: ", response.Status)
				}
				response.Body.Close()
			}
		})
	}
	group.Wait()
	return readers * rounds * rangeBytes / time.Since(began).Seconds()
}

func main() {
	if len(os.Args) > 1 {
		fmt.Println(parallelRate(os.Args[1]))
		return
	}
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	fmt.Println(listener.Addr())
	log.Fatal(http.Serve(listener, &store{objects: map[string]object{}, stats: map[string]int{}}))
}
