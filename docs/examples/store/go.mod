// A store of its own that is tested in Narad's simulator. Narad has no public address yet, so the
// module names a checkout of it.
module example.com/store

go 1.26.0

require narad v0.0.0

require golang.org/x/sys v0.50.0 // indirect

replace narad => ../../..
