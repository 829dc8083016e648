// A counter for each routing key. A command is a number to add, and a query is empty. Both are answered as JSON.
package main

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strconv"
	"time"
	"unsafe"
)

//go:wasmimport raftkv_v1 next_command
func nextCommand(buf *byte, capacity uint32) int64

//go:wasmimport raftkv_v1 key
func routingKey(buf *byte, capacity uint32) int64

//go:wasmimport raftkv_v1 get
func get(key string, buf *byte, capacity uint32) int64

//go:wasmimport raftkv_v1 put
func put(key string, value string)

//go:wasmimport raftkv_v1 respond
func respond(response string)

//go:wasmimport raftkv_v1 fail
func fail(code uint32, message string)

type counter struct {
	Total uint64 `json:"total"`
	// The log's time and entropy, through WASI.
	ChangedAt time.Time `json:"changed_at"`
	Receipt   string    `json:"receipt"`
}

// read calls an import that fills a buffer, again if the buffer was too small. It gives false if there is nothing.
func read(call func(buf *byte, capacity uint32) int64) (string, bool) {
	for buf := make([]byte, 256); ; {
		size := call(unsafe.SliceData(buf), uint32(len(buf)))
		if size <= int64(len(buf)) {
			return string(buf[:max(size, 0)]), size >= 0
		}
		buf = make([]byte, size)
	}
}

func add(key string, state *counter, command string) error {
	amount, err := strconv.ParseUint(command, 10, 32)
	if err != nil {
		return fmt.Errorf("a command is a number to add, not %.40q", command)
	}
	*state = counter{Total: state.Total + amount, ChangedAt: time.Now().UTC(), Receipt: rand.Text()}
	fmt.Printf("%s is now %d\n", key, state.Total)
	return nil
}

func handle(message string, isCommand bool) error {
	key, _ := read(routingKey)
	var state counter
	if row, found := read(func(buf *byte, capacity uint32) int64 { return get(key, buf, capacity) }); found {
		if err := json.Unmarshal([]byte(row), &state); err != nil {
			return err
		}
	}
	if isCommand {
		if err := add(key, &state, message); err != nil {
			return err
		}
	}
	row, err := json.Marshal(state)
	if err != nil {
		return err
	}
	if isCommand {
		put(key, string(row))
	}
	respond(string(row))
	return nil
}

func run(isCommand bool) {
	for {
		message, found := read(nextCommand)
		if !found {
			return
		}
		if err := handle(message, isCommand); err != nil {
			fail(1, err.Error())
		}
	}
}

//go:wasmexport apply
func apply() { run(true) }

//go:wasmexport query
func query() { run(false) }

func main() {}
