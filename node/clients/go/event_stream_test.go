package annulus

import (
	"errors"
	"io"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
)

func TestEventsAreParsedWithEveryLineEnd(t *testing.T) {
	const text = "\uFEFFevent: put\n: comment\nretry: 10\nnew: field\ndata: a\ndata\ndata:  b:c\nid:1\n\nevent: progress\n\nevent: put\nid: 2\n"
	want := []message{{name: "put", id: "1", data: []byte("a\n\n b:c")}, {name: "progress"}}
	for _, end := range []string{"\n", "\r\n", "\r"} {
		text := strings.ReplaceAll(text, "\n", end)
		for _, reader := range []io.Reader{strings.NewReader(text), iotest.OneByteReader(strings.NewReader(text))} {
			stream := newEventStream(reader)
			if got := []message{must(stream.next())(t), must(stream.next())(t)}; !reflect.DeepEqual(got, want) {
				t.Errorf("%q: got %q, want %q", end, got, want)
			}
			if incomplete, err := stream.next(); err != io.EOF || incomplete.id != "" {
				t.Errorf("%q: an incomplete event gives %q, %v", end, incomplete, err)
			}
		}
	}
}

// A parser that searches the whole line after each read would not finish this test.
func TestALargeEventCanArriveByteByByte(t *testing.T) {
	const size = 2 << 20
	stream := newEventStream(iotest.OneByteReader(strings.NewReader("data: " + strings.Repeat("x", size) + "\n\n")))
	if got := len(must(stream.next())(t).data); got != size {
		t.Errorf("%d bytes", got)
	}
}

func TestTheSizeLimitAppliesToEachEvent(t *testing.T) {
	half := "data: " + strings.Repeat("x", maxEvent/2) + "\n"
	stream := newEventStream(strings.NewReader(half + "\n" + half + "\n" + half + half + "\n"))
	must(stream.next())(t)
	must(stream.next())(t)
	if _, err := stream.next(); !errors.Is(err, errEventTooLarge) {
		t.Errorf("got %v", err)
	}
}
