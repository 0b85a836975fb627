"""Inserts rows like a client with a connection pool: it keeps its connection, and has no timeout.

Appends the time, the key and the node of each confirmed row to the file `confirmed` in the current folder.
"""
import os
import time
import uuid

import psycopg2

log = os.open("confirmed", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
while True:
    try:
        connection = psycopg2.connect()
        connection.autocommit = True
        while True:
            key = uuid.uuid4().hex
            connection.cursor().execute("insert into rows values (%s)", (key,))
            os.write(log, f"{time.time():.2f} {key} {os.environ['NODE']}\n".encode())
            time.sleep(0.1)
    except psycopg2.Error:
        time.sleep(0.2)
