secrets:
  chat__tables: {environment: TABLES_PASSWORD}
