package annulus

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"time"
)

// maxEvent limits the bytes of an event. A value of 1 MiB takes up to 6 MiB in JSON.
const maxEvent = 16 << 20

var errEventTooLarge = fmt.Errorf("an event has more than %d bytes", maxEvent)

// message is a server-sent event whose data is not parsed yet. Its id is empty if it has none.
type message struct {
	name, id string
	data     []byte
}

// eventStream parses server-sent events (https://html.spec.whatwg.org/multipage/server-sent-events.html). It takes linear time.
type eventStream struct {
	reader *bufio.Reader
	// hasLine is false before the first line, which can begin with a byte order mark.
	hasLine bool
	// isAfterReturn is whether the last line has ended with "\r". A following "\n" belongs to that line.
	isAfterReturn bool
}

func newEventStream(reader io.Reader) *eventStream {
	return &eventStream{reader: bufio.NewReaderSize(reader, 16<<10)}
}

// next returns the fields up to the next blank line. If the stream ends before that line, it returns only an error.
func (s *eventStream) next() (message, error) {
	var read message
	for {
		line, err := s.line(maxEvent - len(read.data))
		if err != nil {
			return message{}, err
		}
		if len(line) == 0 {
			read.data = bytes.TrimSuffix(read.data, []byte("\n"))
			return read, nil
		}
		field, value, _ := bytes.Cut(line, []byte(":"))
		value = bytes.TrimPrefix(value, []byte(" "))
		switch string(field) {
		case "event":
			read.name = string(value)
		case "id":
			read.id = string(value)
		case "data":
			read.data = append(append(read.data, value...), '\n')
		}
	}
}

// line returns the next line without its end. It fails if the line has more bytes than the limit.
func (s *eventStream) line(limit int) ([]byte, error) {
	var line []byte
	for {
		if _, err := s.reader.Peek(1); err != nil {
			return nil, err
		}
		// Peek and Discard cannot fail for bytes that are in the buffer.
		buffered, _ := s.reader.Peek(s.reader.Buffered())
		if s.isAfterReturn {
			s.isAfterReturn = false
			if buffered[0] == '\n' {
				_, _ = s.reader.Discard(1)
				continue
			}
		}
		part, _, _ := bytes.Cut(buffered, []byte("\n"))
		part, _, _ = bytes.Cut(part, []byte("\r"))
		end := len(part)
		if len(line)+end > limit {
			return nil, errEventTooLarge
		}
		line = append(line, part...)
		if end == len(buffered) {
			_, _ = s.reader.Discard(end)
			continue
		}
		s.isAfterReturn = buffered[end] == '\r'
		_, _ = s.reader.Discard(end + 1)
		if !s.hasLine {
			s.hasLine, line = true, bytes.TrimPrefix(line, []byte("\uFEFF"))
		}
		return line, nil
	}
}

// timedReader interrupts a read that takes longer than the limit. The time between two reads does not count.
type timedReader struct {
	reader    io.Reader
	limit     time.Duration
	interrupt func()
}

func (r *timedReader) Read(buffer []byte) (int, error) {
	defer time.AfterFunc(r.limit, r.interrupt).Stop()
	return r.reader.Read(buffer)
}
