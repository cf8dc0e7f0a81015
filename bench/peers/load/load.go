// Package load is the load generator of the Go peers. It measures as
// src/telemetry/loadGenerator.ts does, and has the interface that docs/guides/benchmarking.md
// describes.
package load

import (
	"bufio"
	"encoding/json"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	inflightMax = 50000
	timerSlack  = 2 * time.Millisecond
	drainMin    = 10 * time.Second
	slotMs      = 10
)

// Options holds a generator's arguments: ADDRESSES BYTES INFLIGHT RATE CLIENTS. Either INFLIGHT or
// RATE is 0.
type Options struct {
	Addresses []string
	Bytes     int
	Inflight  int
	Rate      float64
	Clients   int
}

// An Operation makes one call, which has a unique number.
type Operation func(number int) error

// Read parses the options from the command line.
func Read() Options {
	args := os.Args[1:]
	addresses := strings.Split(args[0], ",")
	return Options{addresses, int(number(args[1])), int(number(args[2])), number(args[3]), int(number(args[4]))}
}

func number(text string) float64 {
	value, err := strconv.ParseFloat(text, 64)
	if err != nil {
		log.Fatal(err)
	}
	return value
}

type stage int

const (
	warmup stage = iota
	window
	drain
)

type tally struct {
	Seconds        float64    `json:"seconds"`
	Started        int        `json:"started"`
	Operations     int        `json:"operations"`
	Errors         int        `json:"errors"`
	Unfinished     int        `json:"unfinished"`
	Inflight       int        `json:"inflight"`
	Lost           int        `json:"lost"`
	SlowestErrorMs int64      `json:"slowestErrorMs"`
	Latencies      [][2]int64 `json:"latencies"`
	Completions    [][2]int64 `json:"completions"`
}

type generator struct {
	sync.Mutex
	tally
	stage     stage
	last      int
	hasFault  bool
	origin    time.Time
	pending   map[int]stage
	latencies map[int64]int64
}

func (g *generator) run(operation Operation, since time.Time) error {
	g.Lock()
	g.last++
	number, own := g.last, g.stage
	g.pending[number] = own
	if own == window {
		g.Started++
	}
	g.Unlock()
	err := operation(number)
	g.Lock()
	defer g.Unlock()
	delete(g.pending, number)
	if err == nil && g.stage != drain {
		g.succeed(time.Since(g.origin).Milliseconds())
	}
	if g.stage == warmup || own == drain {
		return err
	}
	if err != nil {
		g.Errors++
		g.SlowestErrorMs = max(g.SlowestErrorMs, time.Since(since).Milliseconds())
	} else if g.stage == window {
		g.Operations++
	}
	if own == window || g.hasFault {
		if err == nil {
			g.latencies[time.Since(since).Microseconds()]++
		} else {
			g.Lost++
		}
	}
	if g.stage == drain {
		g.Unfinished--
	}
	return err
}

func (g *generator) succeed(ms int64) {
	if last := len(g.Completions) - 1; last >= 0 && ms < g.Completions[last][0]+slotMs {
		g.Completions[last][1]++
	} else {
		g.Completions = append(g.Completions, [2]int64{ms, 1})
	}
}

func (g *generator) closedLoop(operation Operation) {
	for {
		if g.run(operation, time.Now()) != nil {
			time.Sleep(time.Millisecond)
		}
	}
}

func (g *generator) openLoop(operation Operation, rate float64) {
	origin, slots := time.Now(), make(chan struct{}, inflightMax)
	for i := 0.0; ; i++ {
		due := origin.Add(time.Duration(i / rate * float64(time.Second)))
		time.Sleep(time.Until(due))
		slots <- struct{}{}
		since := due.Add(min(timerSlack, time.Since(due)))
		go func() {
			g.run(operation, since)
			<-slots
		}()
	}
}

// measure expects the lock to be held, and releases it only while it waits.
func (g *generator) measure(length time.Duration) tally {
	wait := func(duration time.Duration) {
		g.Unlock()
		time.Sleep(duration)
		g.Lock()
	}
	from := time.Now()
	g.stage = window
	wait(length)
	g.stage, g.Seconds, g.Unfinished = drain, time.Since(from).Seconds(), len(g.pending)
	g.Inflight = g.Unfinished
	for end := time.Now().Add(max(drainMin, length)); g.Unfinished > 0 && time.Now().Before(end); {
		wait(10 * time.Millisecond)
	}
	for _, it := range g.pending {
		if it == window || it == warmup && g.hasFault {
			g.Lost++
		}
	}
	for i := range g.Completions {
		g.Completions[i][0] -= from.Sub(g.origin).Milliseconds()
	}
	g.Latencies = [][2]int64{}
	for us, count := range g.latencies {
		g.Latencies = append(g.Latencies, [2]int64{us, count})
	}
	return g.tally
}

// Measure calls connect once for each client, invokes their operations repeatedly, and answers the
// requests on standard input until that closes.
func Measure(options Options, connect func() Operation) {
	clients := make([]Operation, options.Clients)
	for i := range clients {
		clients[i] = connect()
	}
	g := &generator{pending: map[int]stage{}, latencies: map[int64]int64{}}
	g.origin, g.Completions = time.Now(), [][2]int64{}
	for i := range options.Inflight {
		go g.closedLoop(clients[i%len(clients)])
	}
	if options.Rate > 0 {
		go g.openLoop(clients[0], options.Rate)
	}
	output := json.NewEncoder(os.Stdout)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		g.Lock()
		var response any = true
		if request, seconds, ok := strings.Cut(input.Text(), " "); ok {
			g.hasFault = request == "fault"
			response = g.measure(time.Duration(number(seconds) * float64(time.Second)))
		}
		g.Unlock()
		if err := output.Encode(response); err != nil {
			log.Fatal(err)
		}
	}
}
