package annulus

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
)

// resultLine is the result of one item of a batch.
type resultLine struct {
	Index   int    `json:"index"`
	Status  int    `json:"status"`
	Version uint64 `json:"version"`
	TTL     *int64 `json:"ttl_ms"`
	// Text is moved to Value after parsing.
	Text         *string         `json:"value"`
	Value        []byte          `json:"value_base64"`
	IsOmitted    bool            `json:"value_omitted"`
	Leader       string          `json:"leader"`
	RetryAfterMs uint64          `json:"retry_after_ms"`
	Problem      json.RawMessage `json:"problem"`
}

// parseLine reports whether a line is valid. The result does not refer to the text.
func parseLine(text []byte, isRead bool) (resultLine, bool) {
	line, isUsual := parseUsualLine(text)
	if !isUsual {
		parsed := resultLine{Index: -1}
		if json.Unmarshal(text, &parsed) != nil {
			return line, false
		}
		if line = parsed; line.Text != nil {
			line.Value = []byte(*line.Text)
		}
	}
	lacksValue := isRead && line.Status < 300 && line.Value == nil && !line.IsOmitted
	return line, line.Index >= 0 && line.Status >= 200 && !lacksValue && (isRead || !line.IsOmitted)
}

// parseUsualLine parses a success in the form that members write, much faster than encoding/json. It fails for all other lines.
func parseUsualLine(text []byte) (line resultLine, isUsual bool) {
	index, text, hasIndex := cutNumber(text, `{"index":`)
	status, text, _ := cutNumber(text, `,"status":`)
	if !hasIndex || index >= maxBatchItems || status >= 300 {
		return line, false
	}
	line.Index, line.Status = int(index), int(status)
	line.Version, text, _ = cutNumber(text, `,"version":`)
	if ms, rest, hasTTL := cutNumber(text, `,"ttl_ms":`); hasTTL {
		ttl := int64(ms)
		line.TTL, text = &ttl, rest
	}
	text, isString := bytes.CutSuffix(text, []byte(`"}`))
	if !isString {
		return line, string(text) == "}"
	}
	if quoted, found := bytes.CutPrefix(text, []byte(`,"value":"`)); found {
		line.Value = unescaped(quoted)
	} else if encoded, found := bytes.CutPrefix(text, []byte(`,"value_base64":"`)); found {
		if value, err := base64.StdEncoding.AppendDecode([]byte{}, encoded); err == nil {
			line.Value = value
		}
	}
	return line, line.Value != nil
}

// cutNumber reads a prefix and up to 18 digits, which cannot overflow. Without them, it returns the whole text.
func cutNumber(text []byte, prefix string) (number uint64, rest []byte, found bool) {
	if len(text) < len(prefix) || string(text[:len(prefix)]) != prefix {
		return 0, text, false
	}
	end := len(prefix)
	for ; end < min(len(text), len(prefix)+18) && '0' <= text[end] && text[end] <= '9'; end++ {
		number = 10*number + uint64(text[end]-'0')
	}
	if end == len(prefix) {
		return 0, text, false
	}
	return number, text[end:], true
}

// unescaped returns the bytes of a JSON string without its quotes. It returns nil for a rare escape, or if the string ends early.
func unescaped(quoted []byte) []byte {
	value := make([]byte, 0, len(quoted))
	for {
		plain, rest, hasEscape := bytes.Cut(quoted, []byte(`\`))
		if bytes.IndexByte(plain, '"') >= 0 || hasEscape && len(rest) == 0 {
			return nil
		}
		if value = append(value, plain...); !hasEscape {
			return value
		}
		kind := strings.IndexByte(`"\nt`, rest[0])
		if kind < 0 {
			return nil
		}
		value, quoted = append(value, "\"\\\n\t"[kind]), rest[1:]
	}
}

// response returns the response that a single request would have got. It is empty if the value was omitted. shared is the header of the
// response to the batch.
func (l *resultLine) response(shared http.Header) response {
	if l.IsOmitted {
		return response{}
	}
	answer := response{status: l.Status, header: shared, body: l.Value, version: l.Version}
	answer.isLearned = l.Status < 300 && l.Leader == ""
	if l.TTL != nil {
		answer.ttl = ttlOf(*l.TTL)
	}
	if l.Problem != nil {
		answer.body = l.Problem
	}
	if l.Leader != "" || l.RetryAfterMs > 0 {
		seconds := strconv.FormatUint((l.RetryAfterMs+999)/1000, 10)
		answer.header = http.Header{"Annulus-Epoch": shared["Annulus-Epoch"], "Annulus-Leader": {l.Leader}, "Retry-After": {seconds}}
	}
	return answer
}
