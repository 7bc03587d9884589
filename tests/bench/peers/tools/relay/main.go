// Distance on loopback, for kernels without netem. Usage: relay ROUND_TRIP PORT[:OWN_PORT]...
//
// For each port it listens on another, by default a free one, and it prints those on one line. Bytes take half the
// round trip in each direction. Reading goes on while earlier bytes wait, so the delay does not limit throughput.
package main

import (
	"fmt"
	"log"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// The queue holds far more than loopback carries in a few milliseconds, so only a slow receiver fills it.
const chunkBytes, chunksMax = 256 << 10, 256

type chunk struct {
	bytes  [chunkBytes]byte
	length int
	due    time.Time
}

var chunks = sync.Pool{New: func() any { return new(chunk) }}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// timer is a timerfd, because time.Sleep can be a millisecond late.
type timer struct {
	*os.File
	descriptor int
}

func newTimer() timer {
	descriptor, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK)
	check(err)
	return timer{os.NewFile(uintptr(descriptor), "timer"), descriptor}
}

func (t timer) sleepUntil(due time.Time) {
	if left := time.Until(due); left > 0 {
		check(unix.TimerfdSettime(t.descriptor, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(left))}, nil))
		var expirations [8]byte
		_, err := t.Read(expirations[:])
		check(err)
	}
}

// forward copies one direction until it ends.
func forward(from, to *net.TCPConn, delay time.Duration) {
	queue := make(chan *chunk, chunksMax)
	go func() {
		defer close(queue)
		for {
			next := chunks.Get().(*chunk)
			length, err := from.Read(next.bytes[:])
			if err != nil {
				return
			}
			next.length, next.due = length, time.Now().Add(delay)
			queue <- next
		}
	}()
	clock := newTimer()
	defer clock.Close()
	for next := range queue {
		clock.sleepUntil(next.due)
		if _, err := to.Write(next.bytes[:next.length]); err != nil {
			// Ends the reader, and with it this loop.
			from.Close()
		}
		chunks.Put(next)
	}
	to.CloseWrite()
}

func relay(caller *net.TCPConn, port string, delay time.Duration) {
	defer caller.Close()
	connection, err := net.Dial("tcp", "127.0.0.1:"+port)
	if err != nil {
		// The node is down. A reset is the nearest to a refusal: clients take a plain close for a TLS mismatch.
		caller.SetLinger(0)
		return
	}
	node := connection.(*net.TCPConn)
	defer node.Close()
	var back sync.WaitGroup
	back.Go(func() { forward(node, caller, delay) })
	forward(caller, node, delay)
	back.Wait()
}

func main() {
	if len(os.Args) < 3 {
		log.Fatal("usage: relay ROUND_TRIP PORT[:OWN_PORT]...")
	}
	roundTrip, err := time.ParseDuration(os.Args[1])
	check(err)
	// Idle threads would spin on the brokers' cores.
	runtime.GOMAXPROCS(1)
	var ports []any
	for _, argument := range os.Args[2:] {
		port, own, _ := strings.Cut(argument, ":")
		address, err := net.ResolveTCPAddr("tcp", "127.0.0.1:"+own)
		check(err)
		listener, err := net.ListenTCP("tcp", address)
		check(err)
		ports = append(ports, listener.Addr().(*net.TCPAddr).Port)
		go func() {
			for {
				caller, err := listener.AcceptTCP()
				check(err)
				go relay(caller, port, roundTrip/2)
			}
		}()
	}
	fmt.Println(ports...)
	select {}
}
