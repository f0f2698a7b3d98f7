package main

import (
	"encoding/xml"
	"errors"
	"fmt"
	"os"
)

// junitSuite is a JUnit XML report, the format that CI systems read.
type junitSuite struct {
	XMLName    xml.Name        `xml:"testsuite"`
	Name       string          `xml:"name,attr"`
	Tests      int             `xml:"tests,attr"`
	Failures   int             `xml:"failures,attr"`
	Errors     int             `xml:"errors,attr"`
	Time       float64         `xml:"time,attr"`
	Properties []junitProperty `xml:"properties>property"`
	Cases      []junitCase     `xml:"testcase"`
}

type junitProperty struct {
	Name  string `xml:"name,attr"`
	Value string `xml:"value,attr"`
}

type junitCase struct {
	Class   string        `xml:"classname,attr"`
	Name    string        `xml:"name,attr"`
	Failure *junitFailure `xml:"failure"`
	Error   *junitFailure `xml:"error"`
}

type junitFailure struct {
	Message string `xml:"message,attr"`
	Text    string `xml:",chardata"`
}

// add adds a test case, which has passed if failure is nil.
func (s *junitSuite) add(class, name string, failure *junitFailure) {
	s.Cases = append(s.Cases, junitCase{Class: class, Name: name, Failure: failure})
	s.Tests++
	if failure != nil {
		s.Failures++
	}
}

// addError adds a test case that could not run.
func (s *junitSuite) addError(class, name string, err error) {
	cause := &junitFailure{"it cannot be played", err.Error()}
	s.Cases = append(s.Cases, junitCase{Class: class, Name: name, Error: cause})
	s.Tests++
	s.Errors++
}

func (s *junitSuite) write(path, commit string) error {
	s.Properties = []junitProperty{{"commit", commit}}
	text, err := xml.MarshalIndent(s, "", "  ")
	return errors.Join(err, os.WriteFile(path, fmt.Appendf(nil, "%s%s\n", xml.Header, text), 0o644))
}
