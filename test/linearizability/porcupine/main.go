// This program checks histories with Porcupine, to cross-check src/testing/linearizability.
//
// It reads one JSON history per line, and prints 1 if the history is linearizable or 0 if not.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"

	"github.com/anishathalye/porcupine"
)

type history struct {
	Object     string
	Operations []operation
}

type operation struct {
	Client           int
	Name             string
	Input            any
	BeganMs, EndedMs int64
	Outcome          outcome
}

type outcome struct {
	Kind   string
	Output any
}

// field returns nil if the input has no fields.
func (call operation) field(name string) any {
	fields, _ := call.Input.(map[string]any)
	return fields[name]
}

// end is later than any timestamp in a history.
const end = 1 << 40

// Each model returns the next state and the expected output of an operation. A nil output matches
// anything.
var models = map[string]func(state any, call operation) (any, any){
	"register": cell,
	"map":      cell,
	"queue": func(state any, call operation) (any, any) {
		// The queue is a string with one character per value, so that states are comparable with ==.
		queue, _ := state.(string)
		switch {
		case call.Name == "enqueue":
			return queue + fmt.Sprint(call.Input), nil
		case queue == "":
			return queue, "null"
		default:
			return queue[1:], queue[:1]
		}
	},
	"lock": func(state any, call operation) (any, any) {
		switch {
		case call.Name == "acquire" && state == nil:
			return call.Client, "true"
		case call.Name == "release" && state == call.Client:
			return nil, "true"
		default:
			return state, "false"
		}
	},
}

// cell models a single value: a register, or one key of a map.
func cell(state any, call operation) (any, any) {
	switch call.Name {
	case "read", "get":
		return state, text(state)
	case "write":
		return call.Input, nil
	case "put":
		return call.field("value"), nil
	case "append":
		if state == nil {
			state = ""
		}
		return state.(string) + call.field("value").(string), nil
	case "delete":
		return nil, nil
	case "compareAndSet":
		if state == call.field("expected") {
			return call.field("value"), "true"
		}
		return state, "false"
	}
	panic("unknown operation: " + call.Name)
}

func text(value any) string {
	if value == nil {
		return "null"
	}
	return fmt.Sprint(value)
}

func modelOf(object string) porcupine.Model {
	apply := models[object]
	return porcupine.Model{
		Init: func() any { return nil },
		Step: func(state, in, out any) (bool, any) {
			next, answer := apply(state, in.(operation))
			got := out.(outcome)
			return got.Kind == "unknown" || answer == nil || answer == text(got.Output), next
		},
		Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
			byKey := map[any][]porcupine.Operation{}
			for _, one := range all {
				key := one.Input.(operation).field("key")
				byKey[key] = append(byKey[key], one)
			}
			var parts [][]porcupine.Operation
			for _, part := range byKey {
				parts = append(parts, part)
			}
			return parts
		},
	}
}

func main() {
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<24)
	for lines.Scan() {
		var one history
		if err := json.Unmarshal(lines.Bytes(), &one); err != nil {
			panic(err)
		}
		var operations []porcupine.Operation
		for _, call := range one.Operations {
			if call.Outcome.Kind == "failed" {
				continue
			}
			if call.Outcome.Kind == "unknown" {
				call.EndedMs = end
			}
			operations = append(operations, porcupine.Operation{
				Input: call, Output: call.Outcome, Call: call.BeganMs, Return: call.EndedMs,
			})
		}
		if porcupine.CheckOperations(modelOf(one.Object), operations) {
			fmt.Print(1)
		} else {
			fmt.Print(0)
		}
	}
}
