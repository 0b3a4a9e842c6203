"""Clears Django's page cache while users browse. Arguments: the manual's page, and a server address."""
import multiprocessing
import re
import sys
import time
from concurrent.futures import ProcessPoolExecutor

import django
from django.conf import settings

recipe = {}
with open(sys.argv[1], encoding="utf-8") as manual:
    exec(re.search(r"```python\n(.*?)```", manual.read(), re.S)[1].replace("127.0.0.1:11211", sys.argv[2]), recipe)
settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    **{name: value for name, value in recipe.items() if name.isupper()},
)
django.setup()

from django.core.cache import cache
from django.http import HttpResponse
from django.test import Client
from django.urls import path
from django.views.decorators.cache import cache_page

USERS, CLEARS = 4, 20
# Users are processes, because the cache_page of Django 3.2 shares one connection between threads.
processes = multiprocessing.get_context("fork")
done = processes.Event()
logged_in = processes.Barrier(USERS + 1, timeout=60)


def visit(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse(str(request.session["visits"]))


@cache_page(3600)
def page(request, name):
    return HttpResponse(str(time.monotonic_ns()))


urlpatterns = [path("visit", visit), path("page/<name>", page)]


def browse():
    client, visits = Client(), 0
    while True:
        is_last = done.is_set()
        visits += 1
        assert int(client.get("/visit").content) == visits, "a user was logged out"
        client.get(f"/page/{visits % 10}")
        if visits == 1:
            logged_in.wait()
        if is_last:
            return visits


with ProcessPoolExecutor(USERS, processes) as pool:
    users = [pool.submit(browse) for _ in range(USERS)]
    try:
        logged_in.wait()
        admin = Client()
        for _ in range(CLEARS):
            cached = admin.get("/page/home").content
            assert admin.get("/page/home").content == cached, "the page was not cached"
            cache.clear()
            assert admin.get("/page/home").content != cached, "the page was not cleared"
    finally:
        done.set()
    print(sum(user.result() for user in users), "visits during", CLEARS, "clears")
