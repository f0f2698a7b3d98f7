"""Sends one job. Usage: python3 produce.py NUMBER"""
import base64, json, os, sys, urllib.request

server = os.environ.get("NARAD_ADDR", "http://127.0.0.1:7942").split(",")[0]
headers = {"Content-Type": "application/json"}
if user := os.environ.get("NARAD_USER"):
    login = f"{user}:{os.environ['NARAD_PASS']}"
    headers["Authorization"] = "Basic " + base64.b64encode(login.encode()).decode()
job = json.dumps({"n": int(sys.argv[1])}).encode()
request = urllib.request.Request(f"{server}/v1/topics/jobs/produce", job, headers)
if urllib.request.urlopen(request, timeout=30).status != 202:  # 202: the job is on disk
    sys.exit("the response is not from Narad")
