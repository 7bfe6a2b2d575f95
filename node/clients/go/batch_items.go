package annulus

import (
	"encoding/base64"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// This file converts a single request into an item of a batch. It avoids encoding/json, which would double the CPU time of an operation.

const (
	batchStart = `{"items":[`
	batchEnd   = `]}`
)

var batchHeader = map[string]string{"Content-Type": "application/json"}

// needsEscape is 1 for the bytes that are not written into a quoted string as they are.
var needsEscape = func() (table [256]byte) {
	for b := range table {
		if b < ' ' || b > '~' || b == '"' || b == '\\' {
			table[b] = 1
		}
	}
	return table
}()

func isPlainText[Text string | []byte](text Text) bool {
	var found byte
	for i := range len(text) {
		found |= needsEscape[text[i]]
	}
	return found == 0
}

// fitsBatch reports whether an operation for one key is small, and whether an item can have all of its options.
func fitsBatch(op *operation) bool {
	if op.method == http.MethodGet && op.query != "" {
		return false
	}
	return len(op.key) <= maxCombinedBytes && len(op.body) <= maxCombinedBytes && isPlainText(op.header[fenceHeader])
}

// appendItem appends the item that means the same as the request of an operation.
func appendItem(body []byte, op *operation, storeTime time.Duration) []byte {
	switch op.method {
	case http.MethodGet:
		body = appendBytes(append(body, `{"get":{"key`...), op.key)
		body = strconv.AppendInt(append(body, `,"max_value_bytes":`...), maxCombinedBytes, 10)
	case http.MethodPut:
		body = appendBytes(append(body, `{"put":{"key`...), op.key)
		body = appendWriteOptions(appendBytes(append(body, `,"value`...), op.body), op)
	default:
		body = appendWriteOptions(appendBytes(append(body, `{"delete":{"key`...), op.key), op)
	}
	body = strconv.AppendInt(append(body, `,"timeout_ms":`...), milliseconds(storeTime), 10)
	return append(body, "}}"...)
}

// appendBytes ends the name of a field, and appends its value as text or in base64.
func appendBytes[Text string | []byte](body []byte, text Text) []byte {
	if isPlainText(text) {
		return append(append(append(body, `":"`...), text...), '"')
	}
	return append(base64.StdEncoding.AppendEncode(append(body, `_base64":"`...), []byte(text)), '"')
}

func appendWriteOptions(body []byte, op *operation) []byte {
	field := func(start, value, end string) {
		if value != "" {
			body = append(append(append(body, start...), value...), end...)
		}
	}
	if ttl := strings.TrimPrefix(op.query, "ttl="); ttl == "keep" {
		field(`,"ttl":"`, ttl, `"`)
	} else {
		field(`,"ttl_ms":`, strings.TrimSuffix(ttl, "ms"), "")
	}
	field(`,"idempotency_key":"`, op.id, `"`)
	if len(op.header) == 0 {
		return body
	}
	field(`,"idempotency_age_ms":`, strings.TrimSuffix(op.header[idempotencyAge], "ms"), "")
	field(`,"fence":"`, strings.TrimSpace(op.header[fenceHeader]), `"`)
	field(`,"if_version":`, strings.Trim(op.header["If-Match"], `"`), "")
	if op.header["If-None-Match"] != "" {
		body = append(body, `,"if_exists":false`...)
	}
	return body
}
