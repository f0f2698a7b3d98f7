// Command app is the application that "make kubernetes-test" runs in pods.
//
//	app           handles one job, as "narad work" asks it to
//	app clients   produces through the Service, and relays port 7942 to it
//	app crash     crashes the first process of its container
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"time"

	"narad/client"
)

const service = "narad:7942"

func main() {
	switch strings.Join(os.Args[1:], " ") {
	case "clients":
		go produce("probe-1")
		go produce("probe-3")
		log.Fatal(relay())
	case "crash": // from inside a container, that process ignores SIGKILL
		first, _ := os.FindProcess(1)
		if err := first.Signal(syscall.SIGQUIT); err != nil {
			log.Fatal(err)
		}
	default:
		time.Sleep(200 * time.Millisecond)
	}
}

// produce prints a line for each of its produces. It never retries, and the Service chooses a node
// for each.
func produce(topic string) {
	web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	c, err := client.New("http://"+service, client.Options{
		Username: "admin", Password: os.Getenv("NARAD_PASS"), Attempts: 1, HTTP: web,
	})
	if err != nil {
		log.Fatal(err)
	}
	for range time.Tick(200 * time.Millisecond) {
		if err := c.Produce(context.Background(), client.Outgoing{Topic: topic, Payload: []byte("job")}); err != nil {
			fmt.Println("refused", time.Now().Format(time.TimeOnly), topic, err)
		} else {
			fmt.Println("accepted")
		}
	}
}

// relay lets a port-forward reach the Service. One to the Service itself would end with its pod.
func relay() error {
	listener, err := net.Listen("tcp", ":7942")
	if err != nil {
		return err
	}
	for {
		in, err := listener.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer in.Close()
			out, err := net.DialTimeout("tcp", service, 2*time.Second)
			if err != nil {
				return
			}
			go func() {
				_, _ = io.Copy(out, in) // either end may hang up
				out.Close()
			}()
			_, _ = io.Copy(in, out)
		}()
	}
}
