// Package conformance is a black-box test suite for the HTTP API. The test cases in testdata define
// requests and expected responses, and [Run] checks them against any server given its URL. This
// package is not a stable API.
//
//	make long PKG=./server/conformance   # an in-process server and the real binary
//	NARAD_CONFORMANCE_URL=http://127.0.0.1:7942 go test ./server/conformance -run URL
//
// The second command tests a running server. If it requires authentication, set
// NARAD_CONFORMANCE_USER and NARAD_CONFORMANCE_PASSWORD to an admin's credentials. Each run uses
// fresh topic names. The first command also checks each exchange against the OpenAPI description.
//
// # Test cases
//
// Each file in testdata is one test case: a sequence of steps that uses its own topics.
//
//	{
//	  "about": "a message is consumed and settled",
//	  "needs": ["open"],
//	  "steps": [
//	    {"do": "POST /v1/topics", "json": {"name": "${t}"},
//	     "expect": {"status": 201, "json": {"name": "${t}", "id": "<hex16>"}}},
//	    {"do": "GET /v1/topics/${t}/consume?wait=10s",
//	     "expect": {"status": 200}, "save": {"handle": "receipt_handle"}}
//	  ]
//	}
//
// A case is skipped unless the server has every feature listed in needs:
//
//	single-node  the server has no peers; set NARAD_CONFORMANCE_CLUSTER=1 if it has any
//	open         security is off
//	secured      security is on, and the test has an admin's credentials
//	remotes      a remote may be added at https://127.0.0.1:1, where nothing listens
//	small-caps   each client is limited to two concurrent consumes and two concurrent produces,
//	             and the node has no memory for batch bodies over 1 MiB
//
// A step sends one request. Its fields are:
//
//	do       method and path
//	headers  additional headers; null removes one. By default a request has X-Narad-Client
//	json     body: any JSON value
//	text     body: a string
//	base64   body: bytes
//	repeat   body: {"before", "text", "times", "after"}, with text repeated that many times
//	encode   compresses the body with gzip or zstd
//	chunks   sends the body with chunked encoding
//	as       the user's "name:password", or "" for no credentials; defaults to the admin
//	park     continues to the next step immediately; the response must arrive before the case ends
//	retry    repeats the request until the response matches
//	times    sends the request this many times
//	expect   the expected response
//	save     variables to set from the response, by path: "messages.0.receipt_handle"
//
// The expected response has these fields:
//
//	status   the HTTP status
//	headers  values or patterns; null means that the header must be absent
//	json     the body as JSON; extra fields are allowed
//	text     the whole body
//	plain    the error body is plain text. By default every response with status 400 or above
//	         must have a Content-Length and the body {"error":"…"} on one line
//
// A string in headers or json may be a pattern: "<any>", "<string>", "<int>", "<hex16>",
// "<handle>", "<seconds>" (unix time, within an hour of now), "<absent>" or "/…/", a regular
// expression.
//
// Any string may contain variables. ${name} is a value saved by an earlier step, ${t} is a fresh
// topic name, and ${user} and ${password} are the run's credentials. ${kib8}, ${kib60} and ${kib80}
// are strings of 8, 60 and 80 KiB.
package conformance
