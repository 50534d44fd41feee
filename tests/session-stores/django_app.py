"""A Django application with its sessions in a Redis cache. Arguments: its own port, and the Redis port."""

import sys
from wsgiref.simple_server import make_server

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, JsonResponse
from django.urls import path

PORT, REDIS_PORT = sys.argv[1:]

settings.configure(
    SECRET_KEY="only for this test",
    ALLOWED_HOSTS=["127.0.0.1"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    CACHES={
        "default": {
            "BACKEND": "django.core.cache.backends.redis.RedisCache",
            "LOCATION": f"redis://127.0.0.1:{REDIS_PORT}",
        }
    },
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
)


def whoami(request: HttpRequest) -> JsonResponse:
    return JsonResponse({"user": request.session.get("user"), "visits": request.session.get("visits", 0)})


def login(request: HttpRequest) -> JsonResponse:
    request.session.cycle_key()
    request.session.update({"user": request.GET["user"], "visits": 0})
    request.session.set_expiry(int(request.GET["seconds"]))
    return whoami(request)


def visit(request: HttpRequest) -> JsonResponse:
    request.session["visits"] = request.session.get("visits", 0) + 1
    return whoami(request)


def logout(request: HttpRequest) -> JsonResponse:
    request.session.flush()
    return whoami(request)


urlpatterns = [path(view.__name__, view) for view in (whoami, login, visit, logout)]

if __name__ == "__main__":
    make_server("127.0.0.1", int(PORT), get_wsgi_application()).serve_forever()
