// Package conformance tests the HTTP interface of a server from outside. The fixtures in testdata
// define requests and the expected answers, and [Run] checks them against any server by its URL.
//
//	go test ./server/conformance      # a server in the test process, and the real program
//	NARAD_CONFORMANCE_URL=http://127.0.0.1:7942 go test ./server/conformance -run URL
//
// The second command tests a running server. If it requires a login, set NARAD_CONFORMANCE_USER and
// NARAD_CONFORMANCE_PASSWORD to those of an administrator. Each run uses new names of topics.
//
// # Fixtures
//
// Each file in testdata is a story: a sequence of steps that uses its own topics.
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
// The field needs lists features that the server must have. Otherwise the story is skipped:
//
//	lone        the server has no peers; set NARAD_CONFORMANCE_CLUSTER=1 if it has
//	open        security is off
//	secured     security is on, and the test has the credentials of an administrator
//	small-caps  each client may have two consumes and two produces at the same time, and the node
//	            has no memory for batch bodies above 1 MiB
//
// A step sends one request. Its fields are:
//
//	do       method and path
//	headers  additional headers; null removes one. By default a request has X-Narad-Client
//	json     body: any JSON value
//	text     body: a text
//	base64   body: bytes
//	repeat   body: {"before", "text", "times", "after"}, with text repeated that many times
//	encode   compresses the body with gzip or zstd
//	chunks   sends the body without its length
//	as       "name:password" of the user; "" for no credentials; default: the administrator
//	park     continues with the next step at once; the answer must arrive before the story ends
//	retry    repeats the request until the answer is as expected
//	times    sends the request this many times
//	expect   the expected answer
//	save     names for values in the answer, by their path: "messages.0.receipt_handle"
//
// The expected answer has these fields:
//
//	status   the HTTP status
//	headers  values or patterns; null means that the header must be absent
//	json     the JSON value of the body; the body may have further fields
//	text     the whole body
//	plain    an error body is plain text. By default every answer with a status of 400 or more
//	         must have a Content-Length and the body {"error":"…"} on one line
//
// A string in headers or json may be a pattern: "<any>", "<string>", "<int>", "<hex16>",
// "<handle>", "<seconds>" (unix time, within an hour of now), "<absent>" or "/…/", a regular
// expression.
//
// Every text may contain variables. ${name} is a value that an earlier step saved. ${t} is a new
// name for a topic. ${user} and ${password} are the credentials of the run. ${kib8}, ${kib60} and
// ${kib80} are texts of 8, 60 and 80 KiB.
package conformance
