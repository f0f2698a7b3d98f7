"""Handles jobs in a Flask application, for narad work --url."""
import hmac, os
from flask import Flask, request

app = Flask(__name__)

@app.post("/jobs")
def handle():
    if not hmac.compare_digest(request.headers.get("X-Token", ""), os.environ["TOKEN"]):
        return "wrong token", 403
    if request.json["n"] < 0:
        return "bad job", 422  # no retry can help; any other error is retried
    return "", 204
