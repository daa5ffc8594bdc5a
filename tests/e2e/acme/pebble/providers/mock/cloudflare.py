"""Cloudflare's API v4, after https://developers.cloudflare.com/api/ (zones, DNS records, tokens).

The reference lists few errors, so most codes come from public bug reports. The codes 1001 and 1004,
for requests that the reference does not define, are approximations.
"""

import hashlib
import math
import re

from messages import Rejected, classify_by_method, json_response, unknown_keys
from store import BLIND_TOKEN, READ_TOKEN, TOKENS, full_name, is_name, is_value, is_within, unquoted

FILLER_ZONES = MAX_ZONES_PER_PAGE = 50
RECORDS_PER_PAGE = 100
ACCOUNT_ID = "5d1c0a7e9b3f4c2d8e6a1b0c7f9d3e24"

classify = classify_by_method


def handle(store, request):
    match request.method, request.segments("/client/v4"):
        case "GET", ["user", "tokens", "verify"]:
            token = authenticate(request, error(401, 1000, "Invalid API Token"))
            return success({"id": identifier(token), "status": "active"})
        case "GET", ["zones"]:
            authorize_zone_read(request)
            return list_zones(store, request)
        case "GET", ["zones", zone_id]:
            authorize_zone_read(request)
            return success(zone_json(find_zone(store, request, zone_id)))
        case "GET", ["zones", zone_id, "dns_records"]:
            return list_records(store, request, open_zone(store, request, zone_id))
        case "POST", ["zones", zone_id, "dns_records"]:
            return create_record(store, request, open_zone(store, request, zone_id))
        case "GET", ["zones", zone_id, "dns_records", record_id]:
            return success(record_json(find_record(store, open_zone(store, request, zone_id), record_id)))
        case "DELETE", ["zones", zone_id, "dns_records", record_id]:
            store.remove(find_record(store, open_zone(store, request, zone_id), record_id))
            return success({"id": record_id})
    raise error(400, 7000, "No route for that URI")


def rate_limited(seconds):
    response = error(429, 971, "Please wait and consider throttling your request speed").response
    response.headers["retry-after"] = seconds
    return response


def authenticate(request, wrong_token):
    """Returns the token. The error for a wrong token depends on the endpoint."""
    token = request.credentials("Bearer") or ""
    if not re.fullmatch(r"[\w-]+", token, re.ASCII):
        cause = {"code": 6111, "message": "Invalid format for Authorization header"}
        raise error(400, 6003, "Invalid request headers", error_chain=[cause])
    if token not in TOKENS:
        raise wrong_token
    return token


def authorize_zone_read(request):
    token = authenticate(request, error(403, 9109, "Invalid access token"))
    if token == BLIND_TOKEN:
        actor = f"com.cloudflare.api.token.{identifier(token)}"
        permission = "com.cloudflare.api.account.zone.list"
        raise error(403, 0, f"Actor '{actor}' requires permission '{permission}' to list zones")


def open_zone(store, request, zone_id):
    token = authenticate(request, error(401, 10000, "Authentication error"))
    if token == READ_TOKEN and request.method != "GET":
        raise error(403, 10000, "Authentication error")
    return find_zone(store, request, zone_id)


def find_zone(store, request, zone_id):
    for zone in store.zones:
        if identifier(zone) == zone_id:
            return zone
    raise error(404, 7003, f"Could not route to {request.path}, perhaps your object identifier is invalid?")


def find_record(store, zone, record_id):
    for record in store.find(zone):
        if identifier(record.id) == record_id:
            return record
    raise error(404, 81044, "Record does not exist.")


def list_zones(store, request):
    per_page = request.number("per_page", 20)
    if per_page not in range(5, MAX_ZONES_PER_PAGE + 1):
        raise error(400, 1001, f"per_page must be between 5 and {MAX_ZONES_PER_PAGE}")
    zones = [zone_json(zone) for zone in store.zones]
    if request.query.get("account.id", ACCOUNT_ID) != ACCOUNT_ID:
        zones = []
    found = select(request, zones, ["name", "status"], ["account.id"])
    in_unicode = [{**zone, "name": zone["name"].encode().decode("idna")} for zone in found]
    return page(request, in_unicode, per_page)


def list_records(store, request, zone):
    per_page = request.number("per_page", RECORDS_PER_PAGE)
    if not per_page:
        raise error(400, 1001, "per_page must be a positive integer")
    records = [record_json(record) for record in store.find(zone)]
    filters = ["type", "name", "name.exact", "content", "content.exact"]
    # Larger pages are shortened, so a client must read `result_info`.
    return page(request, select(request, records, filters), min(per_page, RECORDS_PER_PAGE))


def select(request, items, filters, other_parameters=()):
    """Applies the query's filters, which ignore case."""
    if unknown := unknown_keys(request.query, [*filters, *other_parameters, "page", "per_page"]):
        raise error(400, 1001, f"Unknown query parameter: {unknown}")
    for name in request.query.keys() & filters:
        wanted = request.query[name].lower()
        items = [item for item in items if item[name.removesuffix(".exact")].lower() == wanted]
    return items


def page(request, items, per_page):
    if not (number := request.number("page", 1)):
        raise error(400, 1001, "page must be a positive integer")
    shown = items[(number - 1) * per_page : number * per_page]
    info = {"page": number, "per_page": per_page, "count": len(shown), "total_count": len(items)}
    return success(shown, result_info=info | {"total_pages": math.ceil(len(items) / per_page)})


def create_record(store, request, zone):
    body = parse_record(request)
    name = body["name"].lower()
    if not is_within(name, zone):
        name = zone if name == "@" else full_name(name, zone)
    value = unquoted(body["content"]) or body["content"]
    if any(record.value == value for record in store.find(zone, name)):
        raise error(400, 81058, "An identical record already exists.")
    record = store.add(zone, name, value, ttl=body["ttl"], is_quoted=value != body["content"])
    return success(record_json(record))


def parse_record(request):
    body = request.json()
    if not request.is_json() or not isinstance(body, dict):
        raise error(400, 9207, "Request body is invalid.")
    body = {"ttl": 1} | body
    if unknown := unknown_keys(body, ["type", "name", "content", "ttl", "comment", "proxied", "tags"]):
        raise error(400, 1004, f"DNS Validation Error: unknown field {unknown}")
    if body.get("type") != "TXT" or body.get("proxied"):
        raise error(400, 1004, "DNS Validation Error: expected an unproxied TXT record")
    if body.get("name") != "@" and not is_name(body.get("name")):
        raise error(400, 9000, "DNS name is invalid.")
    if not unquoted(body.get("content")) and not is_value(body.get("content")):
        raise error(400, 1004, "DNS Validation Error: invalid TXT content")
    if type(body["ttl"]) is not int or not (body["ttl"] == 1 or 60 <= body["ttl"] <= 86400):
        raise error(400, 9021, "TTL must be between 60 and 86400 seconds, or 1 for Automatic.")
    return body


def identifier(key):
    return hashlib.sha256(str(key).encode()).hexdigest()[:32]


def zone_json(zone):
    return {"id": identifier(zone), "name": zone, "status": "active", "account": {"id": ACCOUNT_ID}}


def record_json(record):
    content = f'"{record.value}"' if record.is_quoted else record.value
    return {"id": identifier(record.id), "name": record.name, "type": "TXT", "content": content, "ttl": record.ttl}


def success(result, **extra):
    return json_response(200, {"result": result, "success": True, "errors": [], "messages": [], **extra})


def error(status, code, message, **extra):
    errors = [{"code": code, "message": message, **extra}]
    return Rejected(json_response(status, {"success": False, "errors": errors, "messages": [], "result": None}))
