"""Does the listener's part where one of aiohttp's servers runs the application.

Start with admission.py.
"""
