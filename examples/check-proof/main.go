// Verifies Tallyman's proofs with Go's sumdb packages and none of Tallyman's code.
//
//	check-proof VKEY FILE        an event with its proof, a checkpoint or a signed receipt
//	check-proof VKEY FILE OLD    a consistency proof from the checkpoint in OLD
//
// An event's JSON must be spelled as the server sent it, apart from white space.
package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "refused:", err)
		os.Exit(1)
	}
}

func require(condition bool, problem string) {
	if !condition {
		check(errors.New(problem))
	}
}

func open(text string, key note.Verifier) string {
	return must(note.Open([]byte(text), note.VerifierList(key))).Text
}

func checkpoint(text string, key note.Verifier) tlog.Tree {
	lines := strings.Split(open(text, key), "\n")
	require(len(lines) == 4 && strings.HasPrefix(lines[0], key.Name()), "not a checkpoint")
	return tlog.Tree{N: must(strconv.ParseInt(lines[1], 10, 64)), Hash: must(tlog.ParseHash(lines[2]))}
}

// proof splits a text of the form: prefix and number, hashes, an empty line, a checkpoint.
func proof(text, prefix string, key note.Verifier) (int64, []tlog.Hash, tlog.Tree) {
	head, signed, _ := strings.Cut(text, "\n\n")
	require(strings.HasPrefix(head, prefix), fmt.Sprintf("the proof does not begin with %q", prefix))
	lines := strings.Split(strings.TrimPrefix(head, prefix), "\n")
	var hashes []tlog.Hash
	for _, line := range lines[1:] {
		hashes = append(hashes, must(tlog.ParseHash(line)))
	}
	return must(strconv.ParseInt(lines[0], 10, 64)), hashes, checkpoint(signed, key)
}

type object map[string]json.RawMessage

// join writes the named members that exist as compact JSON.
func (o object) join(names string) string {
	var members []string
	for _, name := range strings.Fields(names) {
		if value, found := o[name]; found {
			members = append(members, fmt.Sprintf("%q:%s", name, value))
		}
	}
	return "{" + strings.Join(members, ",") + "}"
}

// parse refuses unknown and repeated members, which no hash would cover.
func parse(text []byte, names string) (o object) {
	var compact bytes.Buffer
	check(json.Compact(&compact, text))
	check(json.Unmarshal(compact.Bytes(), &o))
	require(o.join(names) == compact.String(), "expected only these fields, in this order: "+names)
	return o
}

func matches(quotedHex []byte, hash [32]byte) bool {
	return string(quotedHex) == fmt.Sprintf(`"%x"`, hash)
}

func checkEvent(text string, key note.Verifier) {
	file := parse([]byte(text), "event proof")
	event := parse(file["event"],
		"batch_id content_hash event_hash event_id kind observed_at occurred_at payload record_key source stream")
	envelope := event.join("batch_id content_hash event_id kind observed_at occurred_at record_key source stream")
	hash := sha256.Sum256([]byte(envelope))
	require(matches(event["event_hash"], hash), "the event does not match its event_hash")
	payload, extent := event["payload"], "with"
	if !matches(event["content_hash"], sha256.Sum256(payload)) {
		require(payload == nil || string(payload) == "null", "the payload does not match its content_hash")
		extent = "without"
	}
	check(json.Unmarshal(file["proof"], &text))
	index, hashes, tree := proof(text, "c2sp.org/tlog-proof@v1\nindex ", key)
	check(tlog.CheckRecord(hashes, tree.N, tree.Hash, index, tlog.RecordHash(hash[:])))
	fmt.Printf("event %s, %s its payload, is entry %d of %d\n", event["event_id"], extent, index, tree.N)
}

func checkExtension(text, oldText string, key note.Verifier) {
	if strings.HasPrefix(oldText, "old ") { // the previous round's proof, which ends with its checkpoint
		_, oldText, _ = strings.Cut(oldText, "\n\n")
	}
	old := checkpoint(oldText, key)
	from, hashes, tree := proof(text, "old ", key)
	require(from == old.N, fmt.Sprintf("the proof starts at %d events, but OLD has %d", from, old.N))
	if old.N > 0 { // every tree extends the empty one, which tlog does not accept
		check(tlog.CheckTree(hashes, tree.N, tree.Hash, old.N, old.Hash))
	}
	fmt.Printf("the tree of %d events extends that of %d\n", tree.N, old.N)
}

func main() {
	if len(os.Args) != 3 && len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: check-proof VKEY FILE [OLD]")
		os.Exit(2)
	}
	key := must(note.NewVerifier(os.Args[1]))
	text := string(must(os.ReadFile(os.Args[2])))
	switch {
	case len(os.Args) == 4:
		checkExtension(text, string(must(os.ReadFile(os.Args[3]))), key)
	case strings.HasPrefix(text, "{"):
		checkEvent(text, key)
	default:
		require(!strings.HasPrefix(text, "old "), "a consistency proof needs OLD")
		fmt.Print(open(text, key))
	}
}
