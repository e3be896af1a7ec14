// Verifies Tallyman's proofs with Go's sumdb packages and none of Tallyman's code.
//
//	check-proof VKEY FILE        an event with its proof, a checkpoint or a signed receipt
//	check-proof VKEY FILE OLD    a consistency proof from the checkpoint in OLD
//
// For an event it verifies that the event_hash is in the tree. It does not recompute that hash from
// the event's fields; `tallyman check` does.
package main

import (
	"encoding/hex"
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

func open(text string, key note.Verifier) string {
	return must(note.Open([]byte(text), note.VerifierList(key))).Text
}

func checkpoint(text string, key note.Verifier) tlog.Tree {
	lines := strings.Split(open(text, key), "\n")
	if len(lines) != 4 || !strings.HasPrefix(lines[0], key.Name()) {
		check(errors.New("not a checkpoint"))
	}
	return tlog.Tree{N: must(strconv.ParseInt(lines[1], 10, 64)), Hash: must(tlog.ParseHash(lines[2]))}
}

// proof splits a text of the form: prefix and number, hashes, an empty line, a checkpoint.
func proof(text, prefix string, key note.Verifier) (int64, []tlog.Hash, tlog.Tree) {
	head, signed, _ := strings.Cut(text, "\n\n")
	lines := strings.Split(strings.TrimPrefix(head, prefix), "\n")
	var hashes []tlog.Hash
	for _, line := range lines[1:] {
		hashes = append(hashes, must(tlog.ParseHash(line)))
	}
	return must(strconv.ParseInt(lines[0], 10, 64)), hashes, checkpoint(signed, key)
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
		old := checkpoint(string(must(os.ReadFile(os.Args[3]))), key)
		_, hashes, tree := proof(text, "old ", key)
		check(tlog.CheckTree(hashes, tree.N, tree.Hash, old.N, old.Hash))
		fmt.Printf("the tree of %d events extends that of %d\n", tree.N, old.N)
	case strings.HasPrefix(text, "{"):
		var file struct {
			Event struct {
				Hash string `json:"event_hash"`
			}
			Proof string
		}
		check(json.Unmarshal([]byte(text), &file))
		index, hashes, tree := proof(file.Proof, "c2sp.org/tlog-proof@v1\nindex ", key)
		check(tlog.CheckRecord(hashes, tree.N, tree.Hash, index, tlog.RecordHash(must(hex.DecodeString(file.Event.Hash)))))
		fmt.Printf("event_hash %s is entry %d of %d\n", file.Event.Hash, index, tree.N)
	default:
		fmt.Print(open(text, key))
	}
}
