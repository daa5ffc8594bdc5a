"""django-oauth-toolkit on ports 443 and 80 of 127.0.0.1, where Anna is always logged in.

Usage: django_provider.py FOLDER. The folder has `server.pem`, `server.key` and `client-secret`.
The clients are named after the algorithms of their ID tokens.
"""

import ssl
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any
from wsgiref.simple_server import make_server

import django
from django.conf import settings
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import include, path
from django.utils import timezone
from jwcrypto.jwk import JWK

FOLDER = Path(sys.argv[1])
APPS = ["django.contrib.auth", "django.contrib.contenttypes", "oauth2_provider"]
KEY = JWK.generate(kty="RSA", size=2048).export_to_pem(private_key=True, password=None)

settings.configure(
    SECRET_KEY="of the provider",
    ALLOWED_HOSTS=["127.0.0.1"],
    USE_TZ=True,
    DEBUG_PROPAGATE_EXCEPTIONS=True,
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=APPS,
    MIGRATION_MODULES={app.split(".")[-1]: None for app in APPS},
    MIDDLEWARE=["django.middleware.common.CommonMiddleware", f"{__name__}.log_anna_in"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": FOLDER / "db"}},
    OAUTH2_PROVIDER={
        "OIDC_ENABLED": True,
        "OIDC_RSA_PRIVATE_KEY": KEY.decode(),
        "PKCE_REQUIRED": True,
        "SCOPES": {"openid": "", "email": "", "profile": ""},
        "OAUTH2_VALIDATOR_CLASS": f"{__name__}.Validator",
    },
)
django.setup()

# Models can be imported only after the set-up.
from django.contrib.auth.models import User
from oauth2_provider.models import Application
from oauth2_provider.oauth2_validators import OAuth2Validator

View = Callable[[HttpRequest], HttpResponse]


class Validator(OAuth2Validator):
    oidc_claim_scope = None

    def get_additional_claims(self, request: Any) -> dict[str, Any]:
        groups = [f"{number:0100}" for number in range(150)] + ["editors"]
        return {"email": request.user.email, "email_verified": True, "groups": groups}


def log_anna_in(view: View) -> View:
    def with_user(request: HttpRequest) -> HttpResponse:
        request.user = User.objects.get()
        return view(request)

    return with_user


def fill_database() -> None:
    call_command("migrate", run_syncdb=True, verbosity=0)
    User.objects.create(username="anna", email="anna@example.com", last_login=timezone.now())

    # From version 2 on, secrets are hashed by default, and then cannot sign.
    unhashed = {"hash_client_secret": False} if hasattr(Application, "hash_client_secret") else {}
    for algorithm in ["RS256", "HS256"]:
        Application.objects.create(
            client_id=algorithm,
            client_secret=(FOLDER / "client-secret").read_text(),
            client_type="confidential",
            authorization_grant_type="authorization-code",
            redirect_uris="http://127.0.0.1:8080/_login/staff/callback",
            algorithm=algorithm,
            skip_authorization=True,
            **unhashed,
        )


def serve() -> None:
    application = get_wsgi_application()
    plain = make_server("127.0.0.1", 80, application)
    threading.Thread(target=plain.serve_forever, daemon=True).start()

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(FOLDER / "server.pem", FOLDER / "server.key")
    secure = make_server("127.0.0.1", 443, application)
    secure.socket = context.wrap_socket(secure.socket, server_side=True)
    secure.base_environ["HTTPS"] = "on"

    print("listening", flush=True)
    secure.serve_forever()


urlpatterns = [path("o/", include("oauth2_provider.urls"))]
fill_database()
serve()
